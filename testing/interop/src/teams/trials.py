"""Measures several teams on one cluster. Arguments: the measurement and the program."""
import atexit, statistics, subprocess, sys, time
from pathlib import Path

import launcher

TRIAL, QUORATE = sys.argv[1:3]
IDLE_KEYSPACES = 500


def start(name, *line):
    process = subprocess.Popen([*map(str, line)], stdout=open(f"{name}.log", "w"), stderr=subprocess.STDOUT)
    atexit.register(process.kill)
    return process


def run(*line):
    done = subprocess.run([*map(str, line)], capture_output=True, text=True, timeout=300)
    if done.returncode:
        raise RuntimeError(f"{line}: {done.stdout}{done.stderr}")
    return done.stdout


class Cluster(launcher.Cluster):
    """Three nodes with access control."""

    def __init__(self):
        super().__init__(QUORATE, "nodes")
        atexit.register(self.close)
        self.start_all()
        self.redis = [node.redis_port for node in self.nodes]
        self.urls = [f"http://{node.endpoint}" for node in self.nodes]

    def root(self, line):
        return run(QUORATE, *line.split(), "--user", "root:pw", "--endpoints", ",".join(self.urls))

    def add_team(self, name, settings=""):
        self.root(f"keyspace create {name} --level linearizable {settings}")
        self.root(f"keyspace create {name}-jobs --level linearizable --data redis {settings}")
        self.root(f"user add {name}:pw --home {name} --home {name}-jobs --owner")


def flood():
    cluster = Cluster()
    for team in ["calm", "loud"]:
        cluster.add_team(team)

    def benchmark(team, line):
        return ["redis-benchmark", "-p", cluster.redis[0], "--user", team, "-a", "pw", "-r", 10000, *line.split()]

    def p99_ms():
        return float(run(*benchmark("calm", "-c 2 -n 1000 --csv set __rand_int__ x")).splitlines()[-1].split(",")[6].strip('"'))

    # redis-benchmark stops at the first error, and this must continue.
    pipelines = """if True:
        import selectors, socket, sys
        port, depth = map(int, sys.argv[1:])
        selector, batch = selectors.DefaultSelector(), b"SET key value\\r\\n" * depth
        for _ in range(50):
            connection = socket.create_connection(("127.0.0.1", port))
            connection.sendall(b"AUTH loud pw\\r\\n")
            selector.register(connection, selectors.EVENT_READ, [1])
        while True:
            for key, _ in selector.select():
                key.data[0] -= key.fileobj.recv(1 << 20).count(b"\\n")
                if key.data[0] == 0:
                    key.fileobj.sendall(batch)
                    key.data[0] = depth
    """

    def under(name, *line):
        ratios = []
        for _ in range(3):
            alone, flooder = p99_ms(), start("flood", *line)
            time.sleep(2)
            ratios.append((p99_ms() / alone, alone))
            assert flooder.poll() is None, Path("flood.log").read_text()
            flooder.kill()
            time.sleep(1)
        ratio, alone = statistics.median_low(ratios)
        print(f"| {name} | {alone:.1f} ms | {ratio * alone:.1f} ms | {ratio:.1f} |", flush=True)

    print("| flood | p99 of SET alone | in the flood | ratio |\n|---|---:|---:|---:|")
    for quota in ["no quota", "1,000 requests per second"]:
        for depth in [1, 100]:
            under(f"50 Redis clients, pipelines of {depth}, {quota}", sys.executable, "-c", pipelines, cluster.redis[0], depth)
        under(f"50 etcd clients, {quota}", QUORATE, *"bench put --connections 50 --in-flight 1 --duration 10m --user loud:pw --endpoints".split(), cluster.urls[0])
        for keyspace in ["loud", "loud-jobs"]:
            cluster.root(f"keyspace alter {keyspace} --quota-requests-per-s 1000")


def idle():
    cluster = Cluster()

    def measure():
        """The largest share of a core, memory in MiB and number of threads among the nodes."""
        def read(node):
            return node.cpu_s(), node.memory_mib(), node.threads()
        time.sleep(15)
        before = [read(node) for node in cluster.nodes]
        time.sleep(15)
        after = [read(node) for node in cluster.nodes]
        return [max(column) for column in zip(*[((b[0] - a[0]) / 15, b[1], b[2]) for a, b in zip(before, after)])]

    empty, times = measure(), []
    for number in range(IDLE_KEYSPACES):
        started = time.monotonic()
        cluster.root(f"keyspace create k{number} --level linearizable --data {['keys', 'redis'][number % 2]}")
        times.append(time.monotonic() - started)
    print(f"creating takes {statistics.median(times):.2f} s in the median, and at most {max(times):.2f} s", flush=True)
    core, mib, threads = (full - few for full, few in zip(measure(), empty))
    print(f"{IDLE_KEYSPACES} idle keyspaces cost a node {core:.1%} of a core, {mib:.0f} MiB and {threads} threads")
    assert threads < IDLE_KEYSPACES / 10, "idle keyspaces have threads of their own"


{"flood": flood, "idle": idle}[TRIAL]()
