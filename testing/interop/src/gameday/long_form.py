"""What a long game day adds: large programs, clients that rewrite much data, and samples of what the nodes use.

The live data of these applications is constant, so nothing else may keep growing either.
"""

import base64
import collections
import contextlib
import glob
import json
import os
import random
import socket
import ssl
import sys
import time
import urllib.request
from pathlib import Path

import recipes
from applications import ERRORS, TIMEOUT_S, Application, Flows, encoded
from cluster import LIVE, MEMBERS, PASSWORD, endpoints
from launcher import moment
from machine import DEADLINE_S, MIB, Failed, certificate, run, until

SAMPLE_INTERVAL_S = 5


def issue_certificate(cluster, name):
    """Returns the files of a client certificate from the authority of `quorate init`."""
    cert, key = str(LIVE / f"{name}.pem"), str(LIVE / f"{name}-key.pem")
    run(f"""openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -out '{cert}' -keyout '{key}' \
        -CA '{cluster.ca_file}' -CAkey '{cluster.files}/ca-key.pem' -addext basicConstraints=CA:FALSE""")
    return cert, key


def prepare(cluster):
    """Adapts the machines before they start."""
    # Kubernetes can log in only with a certificate, and a node then requires one of all clients.
    cert, key = issue_certificate(cluster, "application")
    of_clients = {"QUORATE_CERT": cert, "QUORATE_KEY": key}
    os.environ.update(of_clients)
    for machine in cluster.machines:
        machine.variables = {**of_clients, "QUORATE_TRUSTED_CA_FILE": cluster.ca_file, "QUORATE_CLIENT_CERT_AUTH": "true"}
        # The added applications bring more data, and a leak must have room to show as a trend.
        machine.memory_bytes *= 2


def gather_leaders(cluster):
    """Restarts the other nodes until the first one leads each keyspace that has one shard.

    Such a leader stays where it is. So the node that never restarts would collect them one by one, and its work would keep growing.
    A node that stops hands over to the member with the lowest id, which the first node has.
    """

    def leads_all():
        keyspaces = insist("health responds", lambda: cluster.get("/v1/health"))["keyspaces"]
        leaders = {keyspace["shards"][0]["leader"] for keyspace in keyspaces if len(keyspace["shards"]) == 1}

        others = [machine for machine in cluster.machines[1:] if machine.name in leaders]
        for machine in others:
            machine.stop()
            machine.start()
            machine.wait_until_ready()
        return not others

    until("the first node leads each keyspace that has one shard", leads_all, 3 * DEADLINE_S)


def add_tenant(cluster, name):
    cluster.operate(f"quorate keyspace create {name}\nquorate user create {name}:{PASSWORD} --home {name} --owner")


def call(method, url, body=None, headers=None, timeout_s=2 * TIMEOUT_S):
    """A request with JSON to a program on this computer."""
    headers = {"Content-Type": "application/json", **(headers or {})}
    request = urllib.request.Request(url, body and json.dumps(body).encode(), headers, method=method)
    with urllib.request.urlopen(request, timeout=timeout_s, context=ssl._create_unverified_context()) as response:
        return json.loads(response.read() or "null")


def insist(what, attempt):
    """Repeats a function until it raises no error, and returns its result."""
    results = []

    def has_succeeded():
        with contextlib.suppress(*ERRORS):
            results.append(attempt())
        return results

    until(what, has_succeeded)
    return results[0]


class Program(Application):
    """It chooses its nodes itself. So its clients ignore their node, apart from the name."""

    pause_s = 10

    def connect(self, machine):
        return machine

    def stop(self, name):
        self.programs[name].terminate()
        until(f"{name} has stopped", lambda: self.programs[name].poll() is not None)

    def follow(self, page, at):
        """Undoes the changes since this moment, with the commands of a page in the manual."""
        recipes.follow(page, self.user, at, self.cluster.operate, self.stop, self.start)


class Kubernetes(Program):
    """An API server and its controllers, in a home keyspace that the API server compacts. A step scales a deployment.

    The namespace `shop` has objects with owners. The garbage collector deletes one that it sees without its owner.
    """

    user = "kubernetes"
    url = "https://127.0.0.1:6443"
    names = ["kube-apiserver", "kube-controller-manager"]
    deployments = "/apis/apps/v1/namespaces/default/deployments"
    shop = "/api/v1/namespaces/shop"
    stateful_sets = "/apis/apps/v1/namespaces/shop/statefulsets"
    databases = ["db0", "db1", "db2"]

    def __init__(self, cluster):
        super().__init__(cluster)
        # For each node: the numbers of pods that its deployment may have.
        self.wanted = {machine.name: {0} for machine in cluster.machines}
        add_tenant(cluster, self.user)
        self.cert, self.key = issue_certificate(cluster, self.user)
        for name in self.names:
            self.start(name)

        for node in self.wanted:
            self.create(self.deployments, node, spec=self.pods(0, node=node))

        self.create("/api/v1/namespaces", "shop")
        for name in self.databases:
            self.create_database(name)
        until("each database has its volume claim", lambda: len(self.shop_objects()) == 3 * len(self.databases))
        self.lasting = self.shop_objects()

    def pods(self, replicas, **labels):
        pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "web"}]}}
        return {"replicas": replicas, "selector": {"matchLabels": labels}, "template": pod}

    def create_database(self, name):
        """A stateful set that owns a volume claim and a secret."""
        claim = {"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}
        volumes = {"volumeClaimTemplates": [claim], "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"}}
        self.create(self.stateful_sets, name, spec=self.pods(1, database=name) | volumes)
        self.create_secret(name, owner_uid=self.items(self.stateful_sets)[name]["uid"])

    def create_secret(self, name, owner_uid):
        owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": name, "uid": owner_uid}
        self.create(f"{self.shop}/secrets", name, {"ownerReferences": [owner]}, stringData={"password": name})

    def create(self, path, name, metadata=(), **fields):
        # An attempt without a response can have created it.
        body = {"metadata": dict(metadata, name=name), **fields}
        insist(f"Kubernetes creates {name}", lambda: name in self.items(path) or self.request("POST", path, body))

    def items(self, path):
        """The metadata of the objects in a list, by their names."""
        return {each["metadata"]["name"]: each["metadata"] for each in insist("Kubernetes lists", lambda: self.request("GET", path))["items"]}

    def shop_objects(self):
        """The owners and their dependents, unless their deletion has begun."""
        paths = [self.stateful_sets, f"{self.shop}/secrets", f"{self.shop}/persistentvolumeclaims"]
        found = {f"{path}/{name}": metadata for path in paths for name, metadata in self.items(path).items()}
        return {(path, metadata["uid"]) for path, metadata in found.items() if "deletionTimestamp" not in metadata}

    def start(self, name):
        {"kube-apiserver": self.start_api, "kube-controller-manager": self.start_controllers}[name]()

    def start_api(self):
        (LIVE / "tokens").write_text("token,admin,admin,system:masters\n")
        self.spawn("kube-apiserver", cwd=LIVE, command=f"""kube-apiserver --etcd-servers={endpoints(self.cluster.machines)}
            --etcd-cafile={self.cluster.ca_file} --etcd-certfile={self.cert} --etcd-keyfile={self.key} --etcd-compaction-interval=20s
            --bind-address=127.0.0.1 --advertise-address=192.0.2.1 --cert-dir=api --token-auth-file=tokens
            --service-account-issuer=https://example.com --service-account-signing-key-file={self.key}
            --service-account-key-file={self.cert}""".split())
        insist("the API server is ready", lambda: self.request("GET", "/api/v1/namespaces/default"))

    def start_controllers(self):
        config = {
            "current-context": "c",
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
            "users": [{"name": "u", "user": {"token": "token"}}],
            "clusters": [{"name": "c", "cluster": {"server": self.url, "insecure-skip-tls-verify": True}}],
        }
        (LIVE / "kubeconfig").write_text(json.dumps(config))

        # The controllers exit when they lose their leadership, so that must outlast a restart of all nodes.
        patience = ["--leader-elect-lease-duration=120s", "--leader-elect-renew-deadline=100s"]
        # Each start has its own lease, so that it does not wait that long for the last one.
        lease = f"--leader-elect-resource-name=controllers-{time.time_ns()}"
        command = ["kube-controller-manager", "--kubeconfig=kubeconfig", "--secure-port=0", lease, *patience]
        self.spawn("kube-controller-manager", command, cwd=LIVE)

    def request(self, method, path, body=None):
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        return call(method, self.url + path, body, {"Authorization": "Bearer token", "Content-Type": kind})

    def step(self, machine, node, number):
        pods = 1 + number % 3
        self.wanted[node].add(pods)
        self.request("PATCH", f"{self.deployments}/{node}", {"spec": {"replicas": pods}})
        self.wanted[node] = {pods}

    def undo_prefix(self):
        at = moment(margin_s=1)
        self.request("DELETE", self.shop)
        until("the namespace is gone", lambda: "shop" not in self.items("/api/v1/namespaces"))

        with self.cluster.load.without(self):
            self.follow("kubernetes-storage.md", at)
        self.violations.extend(self.lost_objects())

    @contextlib.contextmanager
    def suspended(self):
        for name in reversed(self.names):
            self.stop(name)
        yield
        for name in self.names:
            self.start(name)

    def lost_objects(self):
        self.create_secret("orphan", owner_uid="none")
        until("the garbage collector runs", lambda: "orphan" not in self.items(f"{self.shop}/secrets"))
        return [f"{path} is gone, or was created again" for path, _ in sorted(self.lasting - self.shop_objects())]

    def audit(self):
        def wrong_deployments():
            pods = self.request("GET", "/api/v1/namespaces/default/pods")["items"]
            counts = collections.Counter(pod["metadata"]["labels"]["node"] for pod in pods)
            return [node for node, wanted in self.wanted.items() if counts[node] not in wanted]

        with contextlib.suppress(Failed):
            until("the controllers have caught up", lambda: not wrong_deployments())
        yield from (f"the deployment {node} has the wrong number of pods" for node in wrong_deployments())
        yield from self.lost_objects()

        if "/registry" in self.cluster.operate("quorate kv get /registry --prefix"):
            yield "its keys are in the default keyspace"
        if f'"{self.user}"' in self.cluster.operate("quorate audit --kind refusal --json"):
            yield "one of its requests was refused"


class Objects(Application):
    """Rewrites 10,000 keys beside those of Kubernetes, as a large cluster does with its pods."""

    user = "kubernetes"
    pause_s = 1
    # Each node has its own batches.
    batches, batch_len, value_bytes = 100, 20, 2000

    def __init__(self, cluster):
        super().__init__(cluster)
        # For each batch: the number of the last step that has written it.
        self.acknowledged = {}

        for machine in cluster.machines:
            with self.connect(machine) as client:
                for batch in range(self.batches):
                    insist("the keys are written", lambda: self.write(client, machine.name, batch, 0))

    def connect(self, machine):
        return self.cluster.http(self.user, machine, timeout=TIMEOUT_S, retry_for=0)

    def step(self, client, node, number):
        self.write(client, node, number % self.batches, number)

    def write(self, client, node, batch_number, number):
        # In the order of keys, they are between the stateful sets and their dependents.
        batch = f"/registry/shop.example.com/objects/{node}/{batch_number}/"
        value = base64.b64encode(number.to_bytes(8) + random.randbytes(self.value_bytes)).decode()
        puts = [{"request_put": {"key": encoded(f"{batch}{at}"), "value": value}} for at in range(self.batch_len)]
        client.request("POST", "/v3/kv/txn", {"success": puts})
        self.acknowledged[batch] = number

    def audit(self):
        client = self.cluster.http(self.user)
        for batch, number in self.acknowledged.items():
            pairs = client.request("POST", "/v3/kv/range", {"key": encoded(batch), "range_end": encoded(f"{batch}~")}).get("kvs", [])
            numbers = {int.from_bytes(base64.b64decode(pair["value"])[:8]) for pair in pairs}
            if len(pairs) != self.batch_len or len(numbers) != 1 or min(numbers) < number:
                yield f"{batch} has {len(pairs)} keys from the steps {numbers}, but {number} was acknowledged"


class Queue(Application):
    """Adds jobs to a list for each node, and takes the oldest ones. It also writes keys that nobody reads."""

    user = "lists"
    pause_s = 0.5
    batch_len, queue_len = 20, 400

    def __init__(self, cluster):
        super().__init__(cluster)
        # For each node: the steps whose jobs must come out, and the last one whose jobs did.
        self.waiting = collections.defaultdict(set)
        self.last_taken = collections.defaultdict(lambda: -1)

    def step(self, client, node, number):
        job = number.to_bytes(8) + random.randbytes(1000)
        pipeline = client.pipeline(transaction=False)
        for at in range(self.batch_len):
            pipeline.set(f"list:unread:{node}:{number}:{at}", job, ex=10)
        *_, length = pipeline.rpush(f"list:queue:{node}", *[job] * self.batch_len).execute()
        self.waiting[node].add(number)

        if length > self.queue_len:
            self.take(client, node)

    def take(self, client, node):
        # Without a response, the oldest jobs may be gone.
        oldest = min(self.waiting[node])
        self.waiting[node].remove(oldest)
        numbers = {int.from_bytes(job[:8]) for job in client.lpop(f"list:queue:{node}", self.batch_len)}

        if len(numbers) != 1 or not self.last_taken[node] < min(numbers) <= oldest:
            self.violations.append(f"the jobs {numbers} came out between {self.last_taken[node]} and {oldest}")
        self.last_taken[node] = min(numbers)
        self.waiting[node] |= {oldest} - numbers


class Visitors(Application):
    """Leaves a lease, a watch, a subscription and a blocked command behind, and disconnects."""

    user = "team"
    pause_s = 2

    def connect(self, machine):
        context = ssl.create_default_context(cafile=self.cluster.ca_file)
        context.load_cert_chain(*certificate())
        return lambda port: context.wrap_socket(socket.create_connection((machine.host, port), TIMEOUT_S), server_hostname=machine.host)

    def step(self, open_port, node, number):
        name = f"visitor-{node}-{number}"
        password = self.cluster.password_of(self.user)
        login = f"Authorization: Basic {encoded(f'{self.user}:{password}')}"

        for path, body in [("lease/grant", {"TTL": 5}), ("watch", {"create_request": {"key": encoded(name)}})]:
            text = json.dumps(body)
            request = f"POST /v3/{path} HTTP/1.1\r\nHost: {node}\r\n{login}\r\nContent-Length: {len(text)}\r\n\r\n{text}"
            self.visit(open_port(2379), request, b"HTTP/1.1 200")
        for command in f"SUBSCRIBE {name}", f"BLPOP {name} 0":
            self.visit(open_port(6379), f"AUTH {self.user} {password}\r\n{command}\r\n", b"+OK")

    def visit(self, connection, request, expected):
        with connection:
            connection.sendall(request.encode())
            response = connection.recv(4096)
            if not response.startswith(expected):
                raise Failed(f"a visitor gets {response[:200]}")
            time.sleep(0.03)


class OtherFlows(Flows):
    """A second tenant, whose queues have the same names."""

    user = "neighbor"

    def __init__(self, cluster):
        cluster.operate(f"quorate keyspace create {self.user} --data redis")
        cluster.operate(f"quorate user create {self.user}:{PASSWORD} --home {self.user} --owner")
        super().__init__(cluster)


class Vault(Program):
    """Stores secrets. Its audit restarts it, because it caches them."""

    user = "vault"
    url = "http://127.0.0.1:8200"

    def __init__(self, cluster):
        super().__init__(cluster)
        self.acknowledged = []
        self.token = ""
        add_tenant(cluster, self.user)
        self.start("vault")

        # Only one response has the keys, so that request is not repeated.
        insist("Vault has started", lambda: self.request("GET", "sys/init"))
        keys = call("PUT", f"{self.url}/v1/sys/init", {"secret_shares": 1, "secret_threshold": 1}, timeout_s=DEADLINE_S)
        self.key, self.token = keys["keys"][0], keys["root_token"]
        self.unseal()
        insist("Vault has an engine", self.mount)

    def mount(self):
        if "kv/" not in self.request("GET", "sys/mounts"):
            self.request("POST", "sys/mounts/kv", {"type": "kv"})

    def start(self, name):
        cert, key = certificate()
        storage = {"address": endpoints(self.cluster.machines), "etcd_api": "v3", "ha_enabled": "true"}
        login = {"username": self.user, "password": PASSWORD}
        tls = {"tls_ca_file": self.cluster.ca_file, "tls_cert_file": cert, "tls_key_file": key}
        config = {
            "storage": {"etcd": storage | login | tls},
            "listener": {"tcp": {"address": "127.0.0.1:8200", "tls_disable": True}},
            "api_addr": self.url,
            "disable_mlock": True,
        }
        (LIVE / "vault.json").write_text(json.dumps(config))
        self.spawn(name, ["vault", "server", "-config", LIVE / "vault.json"])

    def unseal(self):
        insist("Vault is unsealed", lambda: self.request("PUT", "sys/unseal", {"key": self.key}))

    def request(self, method, path, body=None):
        return call(method, f"{self.url}/v1/{path}", body, {"X-Vault-Token": self.token})

    def step(self, machine, node, number):
        self.request("PUT", f"kv/{node}-{number}", {"number": number})
        self.acknowledged.append(f"{node}-{number}")

    def undo_keyspace(self):
        """The mistake includes a new encryption key. A Vault that kept it would write secrets that nobody can read."""
        with self.cluster.load.without(self):
            changed, deleted = self.acknowledged[:2]
            at = moment(margin_s=1)
            self.request("PUT", f"kv/{changed}", {"number": "wrong"})
            self.request("DELETE", f"kv/{deleted}")
            self.request("PUT", "sys/rotate")

            self.follow("vault.md", at)
            self.unseal()
            self.violations.extend(self.wrong_secrets([changed, deleted]))

    @contextlib.contextmanager
    def suspended(self):
        self.stop("vault")
        yield
        self.start("vault")
        self.unseal()

    def wrong_secrets(self, names):
        stored = insist("Vault lists its secrets", lambda: self.request("LIST", "kv"))["data"]["keys"]
        if missing := set(names) - set(stored):
            yield f"{len(missing)} of {len(names)} secrets are missing"

        # Only a read decrypts a secret.
        for name in {*names[:2], *names[-10:]} - missing:
            number = insist(f"Vault reads {name}", lambda: self.request("GET", f"kv/{name}"))["data"]["number"]
            if not name.endswith(f"-{number}"):
                yield f"the secret {name} is {number}"

    def audit(self):
        self.stop("vault")
        self.start("vault")
        self.unseal()
        return self.wrong_secrets(self.acknowledged)


class Patroni(Program):
    """Two PostgreSQL servers with Patroni's default timeouts. The primary must never change or restart."""

    user = "patroni"

    def __init__(self, cluster):
        super().__init__(cluster)
        self.start(0)
        self.first_state = insist("Patroni has a primary", lambda: self.state(0, "primary"))
        self.start(1)

    def start(self, number):
        name = f"patroni-{number}"
        cert, key = certificate()
        hosts = [f"{machine.host}:2379" for machine in self.cluster.machines]
        login = {"username": self.user, "password": PASSWORD, "cacert": self.cluster.ca_file, "cert": cert, "key": key}
        settings = {
            "scope": "shop",
            "name": name,
            "restapi": {"listen": f"127.0.0.1:{8008 + number}"},
            "etcd3": {"hosts": hosts, "protocol": "https", **login},
            "bootstrap": {"dcs": {}, "initdb": ["no-sync", {"locale": "C"}]},
            "postgresql": {
                "listen": f"127.0.0.1:{5432 + number}",
                "data_dir": str(LIVE / name),
                "bin_dir": max(glob.glob("/usr/lib/postgresql/*/bin"), default=""),
                "pgpass": str(LIVE / f"{name}.pgpass"),
                "parameters": {"unix_socket_directories": "/run"},
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replica", "password": PASSWORD}},
            },
        }
        (LIVE / f"{name}.yml").write_text(json.dumps(settings))
        # PostgreSQL refuses to run as root.
        self.spawn(name, ["unshare", "--user", sys.executable, "-m", "patroni", LIVE / f"{name}.yml"])

    def state(self, number, role):
        """Fails unless the server has this role. A failover or a restart changes the result."""
        found = call("GET", f"http://127.0.0.1:{8008 + number}/{role}")
        return found["timeline"], found["postmaster_start_time"]

    def step(self, machine, node, number):
        if self.state(0, "primary") != self.first_state:
            self.violations.append("its primary has changed")
        self.state(1, "replica")

    @contextlib.contextmanager
    def suspended(self):
        """In its maintenance mode, Patroni keeps the primary although it cannot renew its lock."""
        self.set_pause(True)
        yield
        until("the primary has its lock again", lambda: "patroni-0" in self.cluster.operate("quorate kv get /service/shop/leader --prefix --keyspace patroni"))
        self.set_pause(False)

    def set_pause(self, is_paused):
        def is_known(number):
            return insist("Patroni responds", lambda: call("GET", f"http://127.0.0.1:{8008 + number}/patroni")).get("pause", False) == is_paused

        insist("Patroni changes its mode", lambda: call("PATCH", "http://127.0.0.1:8008/config", {"pause": is_paused}))
        until("both servers know the mode", lambda: is_known(0) and is_known(1))

    def audit(self):
        if insist("Patroni has its primary", lambda: self.state(0, "primary")) != self.first_state:
            yield "its primary has changed"


APPLICATIONS = [Kubernetes, Objects, Queue, Visitors, OtherFlows, Vault, Patroni]


class Samples:
    """What each node uses, in the file `samples.csv`. `trends.rs` judges it."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.file = Path(cluster.logs, "samples.csv")
        self.file.write_text("seconds,node,replicas,disk_mib,memory_mib,threads,open_files,cpu_ms_per_s\n")
        self.began_at = time.monotonic()
        self.replicas = self.count_replicas()

    def count_replicas(self):
        """For each node, its replicas of the bank. They are large, and move when a member is replaced."""
        return collections.Counter(node for shard in self.cluster.keyspace("bank")["shards"] for node in shard["replicas"])

    def take(self):
        # Without a response, the last numbers are the best guess.
        with contextlib.suppress(*ERRORS, StopIteration):
            self.replicas = self.count_replicas()

        usage = self.measure()
        for node, values in usage.items():
            self.append(node, self.replicas[node], [f"{value:.1f}" for value in values])

        if len(usage) >= MEMBERS:
            disk_mib, memory_mib, *others = map(sum, zip(*usage.values()))
            self.append("all", self.replicas.total(), [f"{disk_mib:.1f}", f"{memory_mib:.1f}", *[""] * len(others)])

    def measure(self):
        """The values of each node that serves throughout the next interval."""
        before = {machine: (machine.process, machine.cpu_s()) for machine in self.cluster.serving()}
        time.sleep(SAMPLE_INTERVAL_S)

        usage = {}
        for machine, (process, cpu_s) in before.items():
            # It can end at any moment.
            with contextlib.suppress(OSError):
                sizes = [machine.disk_bytes() / MIB, machine.resident_bytes() / MIB, machine.count_of("task"), machine.count_of("fd")]
                values = [*sizes, 1000 * (machine.cpu_s() - cpu_s) / SAMPLE_INTERVAL_S]
                if process.poll() is None:
                    usage[machine.name] = values
        return usage

    def append(self, node, replicas, fields):
        with self.file.open("a") as file:
            print(f"{time.monotonic() - self.began_at:.0f}", node, replicas, *fields, sep=",", file=file)

    def trends(self):
        lines = run([os.environ["INTEROP_PROGRAM"], "gameday", "--trends", str(self.file)]).splitlines()
        return lines or ["a run of less than 15 minutes shows no trends"]
