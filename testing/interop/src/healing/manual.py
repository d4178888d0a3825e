"""Runs the blocks of the manual that are marked `on machines`, word for word, and checks what they promise."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

from nodes import until

quorate, only = sys.argv[1:]
HERE = Path(__file__).parent
ROOT = HERE.parents[3]
if os.getpid() != 1:
    os.execvp("unshare", ["unshare", "--map-root-user", "--net", "--mount", "--pid", "--mount-proc", "--kill-child", sys.executable, *sys.argv])

TOP = Path.cwd()
BLOCKS = {}
for page in (ROOT / "docs/operating").glob("*.md"):
    for section in re.split(r"^#{2,3} ", page.read_text(), flags=re.M):
        if blocks := re.findall(r"<!-- sh: on machines -->\n```sh\n(.*?)```", section, re.S):
            BLOCKS[f"{page.stem}: {section.splitlines()[0]}"] = blocks
unused = set(BLOCKS)


def sh(script, client="quorate-cluster"):
    settings = f"set -a; [ ! -f {client}/client.env ] || . {client}/client.env; set +a\n"
    done = subprocess.run(["bash", "-ec", settings + script], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout


def follow(section, between=lambda: None):
    unused.discard(section)
    for block in BLOCKS[section]:
        # A reader repeats a command that only looks, until the cluster is ready.
        until(lambda: sh(block), 30 if block.splitlines()[-1] in ["quorate status", "quorate status --check"] else 0)
        between()


def members(client="quorate-cluster"):
    return {member["name"]: member for member in json.loads(sh("quorate member list --json", client))["members"]}


def works(hosts, client="quorate-cluster", value="kept"):
    """Exactly these machines are members, have the data, and report no problem."""

    def check():
        assert sorted(re.findall(r"//([\d.]+):2380", json.dumps(members(client)))) == hosts
        for host in hosts:
            assert sh(f"quorate kv get key --endpoints https://{host}:2379", client).split()[-1:] == [value]
        findings = json.loads(sh("quorate status --json || true", client))["findings"]
        assert all(finding["severity"] == "note" or finding["kind"] == "disk-slow" for finding in findings), findings

    until(check, 60)


def hosts(*numbers, network=0):
    return [f"10.0.{network}.{number}" for number in numbers]


def three_machines():
    sh("quorate init 10.0.0.1 10.0.0.2 10.0.0.3")
    follow("production: 2. Start the nodes")
    sh("quorate kv put key kept")


def production():
    three_machines()
    for step in ["3. Add users", "4. Make backups", "6. Check everything"]:
        follow(f"production: {step}")
    follow("upgrades: Upgrade node by node")
    works(hosts(1, 2, 3))


def on_a_node():
    """A fresh shell there finds the cluster, and gives the password to no other address."""
    three_machines()
    for command in ["status", "kv get key", "redis set a 1", "redis get a --endpoints https://10.0.0.2:2379"]:
        until(lambda: sh(f"ssh root@10.0.0.1 'quorate {command}'"), 30)
    for command in ["kv get key --cacert /etc/quorate/ca.pem --endpoints 10.0.0.2:2379", "redis get a --to 10.0.0.2:6379"]:
        assert sh(f"ssh root@10.0.0.1 'quorate {command}' > /dev/null || echo refused") == "refused\n"


def a_single_node():
    sh(f"scp {ROOT}/packaging/quorate.toml root@10.0.0.1:/etc/quorate/; ssh root@10.0.0.1 'systemctl start --no-block quorate'")
    until(lambda: sh("quorate kv put key kept"), 30)
    follow("members: Grow a single node")
    works(hosts(1))
    sh("quorate init 10.0.0.1 10.0.0.2; sed -i '/^cluster-token/d' quorate-cluster/*/quorate.toml; quorate member add http://10.0.0.2:2380")
    sh("scp -r quorate-cluster/n2/* root@10.0.0.2:/etc/quorate/; ssh root@10.0.0.2 'systemctl start quorate'")
    works(hosts(1, 2))


def growing_and_shrinking():
    three_machines()
    follow("members: Add a node")
    works(hosts(1, 2, 3, 4, 5, 6))
    follow("members: Remove a node")
    sh("sed -i 's|https://10.0.0.3:2379,||' quorate-cluster/client.env")
    works(hosts(1, 2, 4, 5, 6))


def another_machine():
    three_machines()
    follow("members: Replace a machine")
    works(hosts(1, 2, 4))


def a_new_disk():
    three_machines()
    before = members()
    for _ in range(2):
        follow("disks: Replace a disk")
        works(hosts(1, 2, 3))
    assert members()["n2"] != before["n2"], "it has a new id"
    follow("disks: Find damage")


def a_lost_majority():
    """Root saves the last node. The data directories are mount points, as in all cases."""
    three_machines()
    until(lambda: sh("quorate redis set a kept"), 30)
    works(hosts(1, 2, 3))
    sh("for n in 2 3; do ssh root@10.0.0.$n 'systemctl stop quorate'; done")
    save = "quorate snapshot save --all saved --data-dir /var/lib/quorate"
    sh(f"ssh root@10.0.0.1 '{save}' || mv machines/10.0.0.1/root/saved.partial backup")
    follow("snapshots: Restoring a cluster from `quorate init`")
    works(hosts(1, 2, 3))
    assert sh("quorate redis get a") == "kept\n"
    sh("ls machines/10.0.0.1/var/lib/quorate/.old-*/identity")


def founded_once():
    """The first node of a cluster that has grown gets an empty disk, while the others are down."""
    install = "scp -r quorate-cluster/n{0}/* root@10.0.0.{0}:/etc/quorate/; ssh root@10.0.0.{0} 'systemctl start quorate'"
    sh("quorate init 10.0.0.1; " + install.format(1))
    sh("quorate kv put key kept; rm quorate-cluster/client.env; quorate init 10.0.0.1 10.0.0.2 10.0.0.3")
    for number in [2, 3]:
        until(lambda: sh(f"quorate member add http://10.0.0.{number}:2380"), 30)
        sh(install.format(number))
    works(hosts(1, 2, 3))
    sh("for n in 1 2 3; do ssh root@10.0.0.$n 'systemctl stop quorate'; done; rm machines/10.0.0.1/log")
    sh("ssh root@10.0.0.1 'rm -r /var/lib/quorate/*; systemctl start --no-block quorate'")
    until(lambda: sh("grep 'cannot get the list of members' machines/10.0.0.1/log"), 30)
    sh("for n in 2 3; do ssh root@10.0.0.$n 'systemctl start --no-block quorate'; done")
    works(hosts(1, 2, 3))


def a_new_address():
    three_machines()
    sh("ln -s 10.0.0.3 machines/10.0.0.9")
    follow("members: Change the IP address of a node")
    works(hosts(1, 2, 9))


def new_addresses():
    three_machines()
    sh("for n in 1 2 3; do ln -s 10.0.0.$n machines/10.0.1.$n; done")
    follow("members: Change all addresses")
    works(hosts(1, 2, 3, network=1))


def staging():
    three_machines()
    sh("quorate backup enable file://$PWD/bucket")
    # Only the last copy has the last write.
    for number in [1, 2, 3]:
        sh(f"quorate kv put key before-{number}; quorate kv get key --endpoints https://10.0.0.{number}:2379; sleep 0.5")
        sh(f"cd machines; pid=$(cat 10.0.0.{number}/pid); kill -STOP $pid; cp -a 10.0.0.{number} 10.0.2.{number}; kill -CONT $pid")
    sh("rm machines/10.0.2.*/pid; quorate kv put key kept")
    follow("members: Make a staging cluster from copied disks")
    works(hosts(1, 2, 3, network=2), "staging", "before-3")
    assert "bucket" not in sh("quorate backup status --json || true", "staging")
    sh("quorate kv delete key", "staging")
    works(hosts(1, 2, 3))


def certificates_and_secrets():
    three_machines()
    processes = sh("cp quorate-cluster/ca.pem old.pem; cat machines/*/pid")
    follow("tls: Add a name to the certificates")
    follow("tls: Change the certificate authority", between=lambda: works(hosts(1, 2, 3)))
    curl = "curl -fs --noproxy '*' --resolve db.example:2379:10.0.0.2 https://db.example:2379/livez --cacert"
    sh(f"{curl} quorate-cluster/ca.pem && ! {curl} old.pem")
    assert sh("grep -c BEGIN quorate-cluster/ca.pem") == "1\n" and sh("cat machines/*/pid") == processes
    old = sh("cat quorate-cluster/peer-secret")
    follow("security: Replacing the secret")
    assert old not in sh("cat machines/*/etc/quorate/peer-secret")
    follow("members: Add a node")
    works(hosts(1, 2, 3, 4, 5, 6))


sh(f"""ip link set lo up; ip route add local 10.0.0.0/16 dev lo
    mkdir bin etc; ln -s {quorate} bin/quorate
    cp -a /etc/. etc 2> /dev/null || true; mkdir -p etc/quorate etc/systemd/system; mount --bind etc /etc
    mount -t tmpfs none /var; mkdir -p /var/lib/quorate /var/backups""")
os.environ.update(PATH=f"{TOP}/bin:{os.environ['PATH']}", BASH_ENV=f"{HERE}/machines.sh", UNIT=f"{ROOT}/packaging/debian/quorate.service", no_proxy="*")
CASES = [production, on_a_node, a_single_node, growing_and_shrinking, another_machine, a_new_disk, a_lost_majority, founded_once, a_new_address, new_addresses, staging, certificates_and_secrets]
for case in [case for case in CASES if only in case.__name__]:
    (TOP / case.__name__ / "machines").mkdir(parents=True)
    os.chdir(TOP / case.__name__)
    os.environ["MACHINES"] = os.path.abspath("machines")
    Path("quorate_0.deb").touch()
    case()
    sh("for host in $(ls machines); do ssh root@$host 'systemctl stop quorate' & done; wait; rm -r machines")
    print(case.__name__.replace("_", " "), flush=True)
assert only or not unused, f"no case runs {unused}"
