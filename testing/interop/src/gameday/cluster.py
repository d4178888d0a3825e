"""The reference cluster. It is filled once, and each run starts from a copy."""

import contextlib
import hashlib
import itertools
import os
import random
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import quorate
import redis
from machine import MEMORY_BYTES, MIB, Failed, Machine, certificate, run, run_logged, until

MEMBERS = 5
# The share of `memory-limit` that the data takes on the fullest node, and the part of it that all nodes have.
# The rule for headroom in docs/operating/sizing.md depends on the first.
FULL = 0.7
FULL_EVERYWHERE = 0.15
VALUE_BYTES = 20_000
PASSWORD = "a-password-for-applications"

# Nodes remember the path of their backup, so each run mounts its own directory here.
LIVE = Path("/run/live")
TEMPLATE = Path("template").absolute()

SETUP = f"""
quorate keyspace create bank --data redis --shards 3 --replicas 3
quorate keyspace create pages --data redis --level sequential --quota-bytes 16mb --eviction allkeys-lru
quorate keyspace create sessions --data redis --level causal --local-conditions
quorate keyspace create team --quota-bytes 100mb
quorate keyspace create team-jobs --data redis --quota-bytes 100mb
quorate keyspace create patroni
quorate user create patroni:{PASSWORD} --home patroni --owner
quorate user create shop:{PASSWORD} --role root
quorate user create bank:{PASSWORD} --home bank --owner
quorate user create pages:{PASSWORD} --home pages --owner
quorate user create sessions:{PASSWORD} --home sessions --owner
quorate user create team:{PASSWORD} --home team --home team-jobs --owner
quorate role create lists
quorate role grant lists readwrite --prefix list:
quorate user create lists:{PASSWORD} --role lists
quorate role create settings
quorate role grant settings readwrite --prefix settings/
quorate user create settings:{PASSWORD} --role settings
"""


def value_of(key):
    """Values follow from their keys, so that an audit needs no copy. They cannot be compressed."""
    return random.Random(key).randbytes(VALUE_BYTES)


def endpoints(machines):
    return ",".join(f"https://{machine.host}:2379" for machine in machines)


class Cluster:
    """The machines, and the operator's computer with the directory from `quorate init`."""

    def __init__(self, logs):
        self.dir = Path("live", logs.name).absolute()
        shutil.rmtree(self.dir, ignore_errors=True)
        run(f"mkdir -p '{self.dir}' {LIVE} && mount --bind '{self.dir}' {LIVE}")

        self.logs = logs
        self.files = LIVE / "quorate-cluster"
        self.ca_file = str(self.files / "ca.pem")
        self.machines = [Machine(number, LIVE, logs) for number in range(1, MEMBERS + 1)]
        # The passwords that the applications use now.
        self.passwords = {}
        # For each user whose keyspace was taken back: the writes between these two times are gone, and rightly so.
        self.undone = {}
        # The applications, once they run.
        self.load = None
        self.rule_of = lambda machine: None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for machine in self.machines:
            machine.close()
        shutil.rmtree(self.dir, ignore_errors=True)

    def start(self):
        for machine in self.machines:
            machine.start()
        for machine in self.machines:
            machine.wait_until_ready()

    def stop(self):
        with ThreadPoolExecutor() as pool:
            list(pool.map(Machine.stop, self.machines))

    def operate(self, lines):
        """Runs commands in a shell that has read client.env, as in the manual."""
        output = ""
        for line in lines.strip().splitlines():
            settings = (self.files / "client.env").read_text().splitlines() if self.files.exists() else []
            variables = dict(setting.split("=", 1) for setting in settings if not setting.startswith("#"))
            output = run_logged(self.logs, f"$ {line.strip()}", line.strip(), cwd=LIVE, env={**os.environ, **variables})
        return output

    def install_files(self, machine):
        shutil.copytree(self.files / machine.name, machine.etc, dirs_exist_ok=True)

    def serving(self):
        return [machine for machine in self.machines if machine.is_in_service]

    def add(self, machine):
        """It is like the others, also in the faults of the network."""
        machine.variables, machine.memory_bytes = self.machines[0].variables, self.machines[0].memory_bytes
        self.machines.append(machine)
        self.drop_packets(self.rule_of)

    def drop_packets(self, rule_of):
        """Each machine drops the packets that match the rule `rule_of(machine)` of nftables, if there is one."""
        self.rule_of = rule_of
        for machine in self.machines:
            machine.drop_packets(rule_of(machine))

    def cut_links(self, is_cut):
        """Drops the packets of each link for which `is_cut(sender, receiver)` holds, and of no other one."""

        def rule_of(receiver):
            senders = [sender.host for sender in self.machines if sender is not receiver and is_cut(sender, receiver)]
            return senders and f"ip saddr {{ {', '.join(senders)} }}"

        self.drop_packets(rule_of)

    def password_of(self, user):
        if user == "root":
            return (self.files / "root-password").read_text().strip()
        return self.passwords.get(user, PASSWORD)

    def redis(self, user, machine=None, timeout_s=30):
        """A client of one node. It repeats no command, so that each outcome is known."""
        login = {"username": user, "password": self.password_of(user), "ssl": True, **self.redis_tls()}
        host = (machine or self.serving()[0]).host
        return redis.Redis(host, **login, protocol=2, socket_timeout=timeout_s, socket_connect_timeout=timeout_s, retry=None)

    def redis_tls(self):
        cert, key = certificate()
        return {"ssl_ca_certs": self.ca_file, "ssl_certfile": cert, "ssl_keyfile": key}

    def http(self, user, machine=None, **options):
        cert, key = certificate()
        login = {"user": user, "password": self.password_of(user), "cacert": self.ca_file, "cert": cert, "key": key}
        return quorate.Client(endpoints([machine] if machine else self.serving() or self.machines), **login, **options)

    def get(self, path, machine=None):
        with self.http("root", machine) as client:
            return client.request("GET", path)

    def fullness(self):
        """The largest share of `memory-limit` that the data of a node takes."""
        data_bytes = max(self.get("/v1/status", machine)["memory"]["data_bytes"] for machine in self.serving())
        return data_bytes / (MEMORY_BYTES * 3 // 4)

    def keyspace(self, name):
        return next(keyspace for keyspace in self.get("/v1/health")["keyspaces"] if keyspace["name"] == name)


def fill(cluster, user, is_enough):
    """Writes the keys `bulk:0` and so on. `bulk:count` has their number."""
    client = cluster.redis(user)

    def is_written(keys):
        pipeline = client.pipeline(transaction=False)
        for key in keys:
            pipeline.set(key, value_of(key))
        with contextlib.suppress(redis.RedisError):
            return pipeline.set("bulk:count", written + len(keys)).execute()

    for written in itertools.count(step=100):
        if written % 200 == 0 and is_enough(written):
            return
        keys = [f"bulk:{number}" for number in range(written, written + 100)]
        until(f"{user} has written {keys[-1]}", lambda: is_written(keys))


def wait_until_idle(cluster):
    """Otherwise, each run would begin with the merging of tables and the backup that the filling has left."""

    def is_steady():
        before = [machine.disk_bytes() for machine in cluster.machines]
        time.sleep(3)
        return all(abs(machine.disk_bytes() - used) < MIB for machine, used in zip(cluster.machines, before))

    until("the disks of the nodes are idle", is_steady)


def build_template(program):
    """Creates and fills the cluster, unless the copy is from this program and this file."""
    stat = Path(program).stat()
    version = f"{stat.st_size} {stat.st_mtime_ns} {hashlib.sha256(Path(__file__).read_bytes()).hexdigest()}"
    version_file = TEMPLATE / "version"
    if version_file.exists() and version_file.read_text() == version:
        return

    print("filling the reference cluster; this happens once for each program", flush=True)
    shutil.rmtree(TEMPLATE, ignore_errors=True)
    (TEMPLATE / "logs").mkdir(parents=True)
    with Cluster(TEMPLATE / "logs") as cluster:
        cluster.operate(f"quorate init {' '.join(machine.host for machine in cluster.machines)}")
        for machine in cluster.machines:
            cluster.install_files(machine)
            # Real data grows for months. Here it comes within a minute, and fills buffers on its way.
            machine.memory_bytes = 2 * MEMORY_BYTES
        cluster.start()
        cluster.operate(SETUP)
        cluster.operate(f"quorate backup enable '{LIVE}/backup' --timeout 60s")

        fill(cluster, "pages", lambda written: written >= 1000)
        fill(cluster, "root", lambda _: cluster.fullness() >= FULL_EVERYWHERE)
        fill(cluster, "bank", lambda _: cluster.fullness() >= FULL)
        wait_until_idle(cluster)

        cluster.stop()
        for machine in cluster.machines:
            if machine.deaths:
                raise Failed(f"while the cluster is filled, {machine.name} {machine.deaths[0]}")
        run(f"cp -a '{LIVE}' '{TEMPLATE}/live'")
    version_file.write_text(version)


def from_template(logs):
    """A cluster with the data of the template. It is not started yet."""
    cluster = Cluster(logs)
    # Objects of the backup never change, so links are enough.
    run(f"cd '{TEMPLATE}/live' && cp -a quorate-cluster n? '{LIVE}' && cp -al backup '{cluster.dir}'")
    return cluster
