"""A hostile client sends every command, RPC and route in harmful shapes, while another tenant works.

Checks: no node dies or exceeds 512 MiB, the hostile keyspaces and the disks keep to the quotas, and the other tenant can
log in and keeps its audit record. Without --smoke also: no leader changes, and that tenant gets no error. Its latency is
reported.
"""
import argparse, atexit, collections, contextlib, http.client, itertools, json, multiprocessing, random, re, resource
import subprocess, sys, time
from pathlib import Path

import generate, launcher, wire

MEMORY_MIB = 512
QUOTA_BYTES = 10 << 20
# Log segments, table files with their garbage, and the audit log.
DISK_MIB = 400
ACTORS = ["tenant"] * 5 + ["causal", "causal", "rightless", "anonymous", "anonymous"]
# `burst` reads its responses. The others leave their connections open. `flood` repeats one request as fast as it can, on
# several connections, and reads nothing.
DELIVERIES = ["burst", "burst", "unread", "unfinished", "flood"]
FLOOD_CONNECTIONS = 4
HELD_MAX = 600
SLOW_S = 0.25
BODY_MAX_BYTES = 1_900_000
# Before a command of each group, its keys get this command and these elements.
FILLED = {"set": ("SADD", 1), "hash": ("HSET", 2), "list": ("RPUSH", 1), "sorted-set": ("ZADD", 2), "geo": ("ZADD", 2),
          "generic": ("SADD", 1), "hyperloglog": ("PFADD", 1)}

parser = argparse.ArgumentParser("cargo xtask trial neighbor [--binary FILE]", description=__doc__)
parser.add_argument("program", help=argparse.SUPPRESS)
parser.add_argument("--smoke", action="store_true", help="one node, and one short strike for each method")
parser.add_argument("--minutes", type=float, default=60)
parser.add_argument("--only", default="", metavar="REGEX", help="select by 'protocol group name', such as 'redis pubsub'")
parser.add_argument("--delivery", choices=DELIVERIES, help="use only this one")
parser.add_argument("--actor", choices=ACTORS, help="use only this one")
parser.add_argument("--seed", type=int, default=0)
OPTIONS = parser.parse_args()
# How long a strike sends, and then how long it waits.
STRIKE_S = 0.02 if OPTIONS.smoke else 0.15


def client_port(node):
    return int(node.endpoint.rsplit(":", 1)[1])


def web(node):
    return http.client.HTTPConnection("127.0.0.1", client_port(node), timeout=wire.TIMEOUT_S)


def call(connection, path, body=None, token=""):
    headers = {"Authorization": token} if token else {}
    connection.request("GET" if body is None else "POST", path, None if body is None else json.dumps(body), headers)
    response = connection.getresponse()
    text = response.read().decode()
    if response.status != 200:
        raise ConnectionError(f"{path}: {text[:200]}")
    return json.loads(text)


def token_of(node, user):
    return call(web(node), "/v3/auth/authenticate", {"name": user, "password": "pw"})["token"]


def expect_ok(reply):
    if reply != "OK":
        raise ConnectionError(reply)


def redis(node, user, timeout_s=wire.TIMEOUT_S):
    connection = wire.Redis(node.redis_port)
    if user != "anonymous":
        expect_ok(connection("AUTH", user, "pw"))
    connection.socket.settimeout(timeout_s)
    return connection


def operations_of_victim(node):
    """Each raises an error if it fails."""
    led, causal, etcd, token = redis(node, "victim"), redis(node, "victim-causal"), web(node), token_of(node, "victim")
    return {"SET": lambda: expect_ok(led("SET", "k", "OK")), "GET": lambda: expect_ok(led("GET", "k")),
            "causal SET": lambda: expect_ok(causal("SET", "k", 1)), "PUBLISH": lambda: int(led("PUBLISH", "c", 1)),
            "Put": lambda: call(etcd, "/v3/kv/put", {"key": "aw=="}, token),
            "Range": lambda: call(etcd, "/v3/kv/range", {"key": "aw=="}, token)}


def run_victim(nodes, results):
    """In a process of its own, so that the strikes do not delay it. It logs in anew every few seconds."""
    while True:
        name = "login"
        try:
            for name, operation in [item for node in nodes for item in operations_of_victim(node).items()] * 20:
                began = time.monotonic()
                operation()
                results.put((name, time.monotonic() - began, None))
                time.sleep(0.01)
        except (OSError, ValueError, http.client.HTTPException) as error:
            results.put((name, 0, str(error)))
            time.sleep(0.1)


class Trial:
    def __init__(self):
        flags = ["--memory-limit", f"{MEMORY_MIB * 3 // 4}mb"]
        self.cluster = launcher.Cluster(OPTIONS.program, "nodes", 1 if OPTIONS.smoke else 3, flags)
        atexit.register(self.cluster.close)
        self.cluster.start_all()
        self.nodes = self.cluster.nodes
        for user in ["tenant", "causal", "victim", "victim-causal"]:
            quota = "" if "victim" in user else f"--quota-bytes {QUOTA_BYTES}"
            self.root(f"keyspace create {user} --level linearizable {quota}")
            self.root(f"keyspace create {user}-redis --data redis --level {'causal' if 'causal' in user else 'linearizable'} {quota}")
            self.root(f"user add {user}:pw --home {user} --home {user}-redis --owner")
        self.root("user add rightless:pw")
        expect_ok(redis(self.nodes[0], "victim")("FLUSHALL"))
        self.held = collections.deque()
        self.findings, self.latencies, self.peak_mib = collections.Counter(), [], 0
        # The requests that were sent over HTTP/2, by their kind.
        self.sent = collections.Counter()
        self.results = multiprocessing.Queue()
        self.strike_name = "the start"

    def root(self, line):
        words = [OPTIONS.program, *line.split(), "--user", "root:pw", "--endpoints", self.nodes[0].endpoint]
        return subprocess.run(words, stdout=subprocess.PIPE, text=True, timeout=60, check=True).stdout

    def methods(self):
        connection = redis(self.nodes[0], "root")
        connection("HELLO", 3)
        openapi = call(web(self.nodes[0]), "/v1/openapi.json", token=token_of(self.nodes[0], "root"))
        sources = [generate.redis_methods(connection("COMMAND", "DOCS")), generate.grpc_methods(), generate.http_methods(openapi),
                   generate.json_methods(), generate.page_methods()]
        sources = [list(source) for source in sources]
        assert all(len(source) > 20 for source in sources), "a description was not understood"
        return [method for source in sources for method in source if re.search(OPTIONS.only, " ".join(method[:3]))]

    def report(self, kind, detail):
        self.findings[kind] += 1
        if self.findings[kind] <= 20:
            print(f"FOUND {kind}: {detail}, after {self.strike_name}")

    def hold(self, connection):
        self.held.append(connection)
        while len(self.held) > HELD_MAX:
            self.held.popleft().close()
        return connection

    def fill(self, node, actor, group):
        """Gives a command something to work on."""
        connection = redis(node, actor)
        commands = [["FLUSHALL"]]
        for key, count in [("big", 1000 if OPTIONS.smoke else 8000 if actor == "causal" else 30_000), *((f"k{number}", 1) for number in range(50))]:
            if group == "stream":
                commands += [["XADD", key, "*", 1, 1]] * min(count, 1000) + [["XGROUP", "CREATE", key, "big", 0]]
            elif group in FILLED:
                commands.append([FILLED[group][0], key, *range(count * FILLED[group][1])])
            else:
                commands.append(["SET", key, generate.NOISE[:30 * count]])
        connection.send(b"".join(map(wire.command, commands)))
        connection.drain()

    def strike_redis(self, node, actor, delivery, requests, known):
        connection = self.hold(redis(node, actor, STRIKE_S))
        known["client-id"] = connection("CLIENT", "ID")
        for request in requests:
            connection.send(request[:-3] if delivery == "unfinished" else request)
            if delivery == "unfinished":
                connection = self.hold(redis(node, actor, STRIKE_S))
        if delivery == "burst":
            connection.drain()

    def strike_http2(self, node, actor, delivery, requests, choose):
        login = choose([{}, {"authorization": "invalid"}]) if actor == "anonymous" else {"authorization": token_of(node, actor)}
        is_padded = choose([False, False, True])
        connection = self.hold(wire.Http2(client_port(node), STRIKE_S, takes_responses=delivery == "burst", is_padded=is_padded))
        for number, (verb, path, headers, body) in enumerate(requests):
            body = body[:BODY_MAX_BYTES]
            is_whole = delivery != "unfinished"
            connection.request(verb, path, {**headers, **login}, body if is_whole else body[:-1], is_whole)
            kinds = {"in all": True, "unread": delivery != "burst", "without a login": actor == "anonymous",
                     "in padded frames": is_padded, "compressed": "grpc-encoding" in headers}
            self.sent.update(kind for kind, is_so in kinds.items() if is_so)
            if number % 200 == 199 and delivery != "flood":
                connection.ping()
        if delivery == "burst":
            connection.drain()

    def strike(self, method, seed):
        choose = random.Random(seed).choice
        node, actor, shape, delivery = choose(self.nodes), choose(ACTORS), choose(generate.SHAPES), choose(DELIVERIES)
        actor, delivery = OPTIONS.actor or actor, OPTIONS.delivery or delivery
        self.strike_name = f"{method.protocol} {method.name} ({actor}, {shape}, {delivery})"
        known = {"keyspace": actor + choose(["", "-redis"])}

        def requests():
            build = lambda serial: method.build(generate.Values(seed, shape, serial, known))
            repeated = build(0) if delivery == "flood" else None
            deadline = time.monotonic() + STRIKE_S
            for serial in itertools.takewhile(lambda serial: not serial or time.monotonic() < deadline, range(60_000)):
                yield repeated or build(serial)

        # The node may refuse, close or ignore a hostile client.
        ignored = contextlib.suppress(OSError, http.client.HTTPException)
        for number in range(FLOOD_CONNECTIONS if delivery == "flood" else 1):
            with ignored:
                if method.protocol != "redis":
                    self.strike_http2(node, actor, delivery, requests(), choose)
                    continue
                if actor in ("tenant", "causal") and number == 0:
                    self.fill(node, actor, method.group)
                self.strike_redis(node, actor, delivery, requests(), known)

    def check_nodes(self):
        for node in self.nodes:
            if node.has_exited():
                self.report("dead node", node.name)
                self.cluster.start_all()
            peak_mib = int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.request('pid')}/status").read_text())[1]) >> 10
            self.peak_mib = max(self.peak_mib, peak_mib)
            if peak_mib > MEMORY_MIB:
                self.report("memory", f"{node.name} has used {peak_mib} MiB")
                node.kill()
                self.cluster.start_all()

    def check_sizes(self):
        for user in ["tenant", "causal"]:
            connection = redis(self.nodes[0], "root")
            expect_ok(connection("KEYSPACE", f"{user}-redis"))
            used = int(re.search(r"used_memory_dataset:(\d+)", connection("INFO", "memory"))[1])
            if used > 1.5 * QUOTA_BYTES:
                self.report("quota", f"{user}-redis has {used >> 20} MiB")
        disk_mib = int(subprocess.run(["du", "-sm", self.nodes[0].data], capture_output=True).stdout.split()[0])
        if disk_mib > DISK_MIB:
            self.report("disk", f"{disk_mib} MiB")

    def check_victim(self):
        while not self.results.empty():
            name, took_s, error = self.results.get()
            if error:
                self.report("error of the other tenant", f"{name}: {error}")
                continue
            self.latencies.append(took_s)
            if took_s > SLOW_S:
                print(f"slow: {name} of the other tenant took {took_s * 1000:.0f} ms, after {self.strike_name}")

    def elections(self):
        return sum(len(re.findall("role=Leader", log.read_text(errors="replace"))) for log in Path("nodes").glob("*.log"))

    def schedule(self, methods):
        """The methods of a group follow each other, so that each meets the state of the others."""
        deadline = time.monotonic() + 60 * OPTIONS.minutes
        for number in range(1) if OPTIONS.smoke else itertools.count():
            order = lambda names: random.Random(f"{OPTIONS.seed} {number} {names}").random()
            for method in sorted(methods, key=lambda method: (order(method[:2]), order(method.name))):
                if time.monotonic() > deadline:
                    return
                yield method, f"{OPTIONS.seed} {number} {method.name}"

    def run(self):
        methods = self.methods()
        if not OPTIONS.smoke:
            # New keyspaces first spread their leaders over the nodes.
            time.sleep(10)
            multiprocessing.get_context("fork").Process(target=run_victim, args=(self.nodes, self.results), daemon=True).start()
        elections = self.elections()
        assert elections, "the logs name the elections"
        strikes = 0
        for strikes, (method, seed) in enumerate(self.schedule(methods), 1):
            self.strike(method, seed)
            self.check_nodes()
            self.check_victim()
            try:
                self.check_sizes()
            except OSError as error:
                self.report("error of root", error)
            if (now := self.elections()) > elections:
                self.report("new leader", f"{now - elections} elections")
                elections = now
        for child in multiprocessing.active_children():
            child.kill()
        self.finish(f"{strikes} strikes with {len(methods)} methods; the largest node used {self.peak_mib} MiB")

    def finish(self, summary):
        for operation in operations_of_victim(self.nodes[0]).values():
            operation()
        records = call(web(self.nodes[0]), "/v1/audit", token=token_of(self.nodes[0], "root"))
        if not any(record["user"] == "victim" and record["action"] == "FLUSHALL" for record in records):
            self.report("audit", "the record of the other tenant is gone")
        print(summary)
        print("requests over HTTP/2:", ", ".join(f"{count} {kind}" for kind, count in self.sent.items()))
        if latencies := sorted(self.latencies):
            median, p99, longest = (1000 * latencies[int(share * (len(latencies) - 1))] for share in (0.5, 0.99, 1))
            print(f"the other tenant: {len(latencies)} requests, median {median:.1f} ms, p99 {p99:.1f} ms, longest {longest:.0f} ms")
        sys.exit(f"findings: {dict(self.findings)}" if self.findings else 0)


resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
Trial().run()
