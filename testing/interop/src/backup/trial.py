"""Tests and measures continuous backups with three nodes and Garage. It writes its files to the current directory."""

import argparse
import contextlib
import json
import os
import random
import secrets
import statistics
import subprocess
import threading
import time
from datetime import datetime, timezone
from pathlib import Path

import launcher
import redis
from launcher import free_port
from redis.backoff import NoBackoff
from redis.retry import Retry

ACCOUNTS = [f"account:{number}" for number in range(50)]
parser = argparse.ArgumentParser(prog="cargo xtask trial backup")
for program in ["quorate", "garage", "benchmark"]:
    parser.add_argument(program)
parser.add_argument("--only", choices=["faults", "gap", "speed"])
options = parser.parse_args()


def run(*command, check=True):
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=900)
    assert not check or done.returncode == 0, f"{command}:\n{done.stdout}{done.stderr}"
    return done.stdout


def until(condition, timeout_s=90):
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            assert (result := condition()), "it does not happen"
            return result
        except (AssertionError, OSError, ValueError, redis.RedisError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.3)


def moment(unix_ms):
    return datetime.fromtimestamp(unix_ms / 1000, timezone.utc).isoformat(timespec="milliseconds")


class Server:
    def __init__(self, name, *command):
        self.name, self.command = name, list(map(str, command))
        self.start()
        stack.callback(self.kill)

    def start(self):
        self.process = subprocess.Popen(self.command, stdout=open(f"{self.name}.log", "a"), stderr=subprocess.STDOUT)

    def kill(self):
        self.process.kill()
        self.process.wait()


def start_s3(name):
    port, rpc, key, secret = free_port(), free_port(), "GK" + secrets.token_hex(12), secrets.token_hex(32)
    Path(f"{name}.toml").write_text(f"""
        metadata_dir = "{name}/meta"
        data_dir = "{name}/data"
        replication_factor = 1
        compression_level = "none"
        rpc_bind_addr = "127.0.0.1:{rpc}"
        rpc_public_addr = "127.0.0.1:{rpc}"
        rpc_secret = "{secret}"
        s3_api = {{ s3_region = "us-east-1", api_bind_addr = "127.0.0.1:{port}" }}
    """)
    garage = [options.garage, "-c", f"{name}.toml"]
    server = Server(name, *garage, "server")
    until(lambda: run(*garage, "status"))
    run(*garage, "layout", "assign", "-z", "here", "-c", "50G", run(*garage, "node", "id", "-q").split("@")[0])
    run(*garage, "layout", "apply", "--version", "1")
    run(*garage, "key", "import", "--yes", key, secret)
    run(*garage, "bucket", "create", "backups")
    run(*garage, "bucket", "allow", "--read", "--write", "backups", "--key", key)
    os.environ.update(AWS_ENDPOINT_URL=f"http://127.0.0.1:{port}", AWS_ACCESS_KEY_ID=key, AWS_SECRET_ACCESS_KEY=secret)
    return server


class Cluster(launcher.Cluster):
    def __init__(self, token, count=3, flags=(), restore=()):
        super().__init__(options.quorate, token, count, ["--cluster-token", token, *flags], logins=False)
        stack.callback(self.close)
        self.endpoints = [node.endpoint for node in self.nodes]
        for node in self.nodes:
            if restore:
                member = ["--name", node.name, "--data-dir", node.data, "--cluster", node.members, "--cluster-token", token]
                run(options.quorate, "backup", "restore-cluster", *restore, *member)
            node.spawn()
        until(lambda: all(self.client("redis", at).dbsize() >= 0 for at in range(count)))

    def run(self, line, check=True):
        return run(options.quorate, *line.split(), "--endpoints", ",".join(self.endpoints), check=check)

    def client(self, keyspace, at=0):
        def select(connection):
            connection.send_command("KEYSPACE", keyspace)
            connection.read_response()

        return redis.Redis(
            "127.0.0.1",
            self.nodes[at].redis_port,
            socket_timeout=20,
            retry=Retry(NoBackoff(), 0),
            redis_connect_func=lambda connection: (connection.on_connect(), select(connection)),
        )

    def windows(self, keyspace):
        listed = json.loads(self.run("backup status --json", check=False))["keyspaces"]
        windows = [window for one in listed if one["name"] == keyspace for window in one["windows"]]
        return [(window["from_unix_ms"], window["until_unix_ms"]) for window in windows]

    def fill(self, len_bytes):
        """Writes values of 1,000 bytes that cannot be compressed."""
        client = self.client("redis")
        for batch in range(len_bytes // 500_000):
            until(lambda: client.mset({f"{batch}:{key}": os.urandom(1000) for key in range(500)}))


def transfer(cluster, at, stop, sent, acknowledged):
    client = cluster.client("bank", at)
    while not stop.wait(0.01):
        name, (payer, payee) = secrets.token_hex(8).encode(), random.sample(ACCOUNTS, 2)
        sent[name] = time.time() * 1000
        with contextlib.suppress(redis.RedisError):
            client.pipeline().decrby(payer, 7).incrby(payee, 7).sadd(f"receipts:{at}", name).execute()
            acknowledged[name] = time.time() * 1000


def faults(s3):
    """Transfers run while nodes and the S3 server are killed. Each moment must have the right sum and transfers."""
    cluster, stop, sent, acknowledged = Cluster("faults"), threading.Event(), {}, {}
    cluster.run("keyspace create bank --level linearizable --data redis --shards 8 --replicas 3")
    cluster.run("keyspace create views --level eventual --data redis --shards 8 --replicas 3")
    for keyspace in ["bank", "views"]:
        for account in ACCOUNTS:
            until(lambda: cluster.client(keyspace).set(account, 100))
    cluster.run("backup enable s3://backups/faults --encryption-key-file key --interval 1m")
    workers = [threading.Thread(target=transfer, args=(cluster, at, stop, sent, acknowledged)) for at in range(3)]
    stack.callback(stop.set)
    for worker in workers:
        worker.start()
    for step in range(9):
        {1: s3.kill, 4: s3.start, 6: s3.kill, 8: s3.start}.get(step, lambda: None)()
        time.sleep(random.uniform(3, 5))
        cluster.nodes[step % 3].kill()
        time.sleep(3)
        cluster.nodes[step % 3].spawn()
    stop.set()
    for worker in workers:
        worker.join()
    until(cluster.client("bank").flushall)
    flushed_ms = until(lambda: json.loads(cluster.run("backup log bank --json")))[0]["unix_ms"]
    until(lambda: cluster.windows("bank")[-1][1] > flushed_ms)
    [(from_ms, _)] = cluster.windows("bank")

    def check(client, at_ms):
        receipts = set().union(*(client.smembers(f"receipts:{at}") for at in range(3)))
        assert sum(map(int, client.mget(ACCOUNTS))) == 100 * len(ACCOUNTS), f"the sum at {moment(at_ms)}"
        assert all(name in receipts for name, ms in acknowledged.items() if ms < at_ms - 1000), moment(at_ms)
        assert all(sent[name] < at_ms + 1000 for name in receipts), moment(at_ms)
        return True

    for number, at_ms in enumerate([from_ms, flushed_ms, *random.sample(range(from_ms, flushed_ms), 20)]):
        cluster.run(f"backup restore bank --at {moment(at_ms)} --as copy-{number}")
        check(cluster.client(f"copy-{number}"), at_ms)
        cluster.run(f"keyspace delete copy-{number} --keep 0s --yes")
    cluster.run("backup verify bank")
    print(f"faults: {len(acknowledged)} transfers, 9 nodes killed, 2 outages of S3: no gap, and 22 moments are right")
    for node in cluster.nodes:
        node.kill()
    larger = Cluster("five", 5, restore=["s3://backups/faults", "--encryption-key-file", "key", "--at", moment(flushed_ms)])
    shards = lambda: [one["shards"] for one in json.loads(larger.run("status --json", check=False))["keyspaces"]]
    until(lambda: all(len(shard["replicas"]) == 3 for all in shards() if len(all) > 1 for shard in all))
    for at in range(5):
        until(lambda: check(larger.client("bank", at), flushed_ms))
        until(lambda: [larger.client("views", at).get(account) for account in ACCOUNTS] == [b"100"] * len(ACCOUNTS))
    print("faults: five new nodes have the same data, and three replicas of each shard")


def gap(s3):
    """The S3 server is gone for longer than the log may be kept."""
    cluster = Cluster("gap", flags=["--log-retention-bytes", 32 << 20])
    cluster.run("backup enable s3://backups/gap")
    s3.kill()
    for _ in range(10):
        cluster.fill(20_000_000)
    until(lambda: "backup-behind" in cluster.run("status --json", check=False))
    s3.start()
    until(lambda: len(cluster.windows("redis")) == 2)
    until(lambda: "backup-gap" in cluster.run("status --json", check=False))
    assert json.loads(cluster.run("backup restore redis --as after --json"))["loaded"] == 20_000
    print("gap: clients were served, the gap is shown, and a new snapshot has followed")


def speed(_):
    cluster, enable = Cluster("speed"), "backup enable s3://backups/speed --encryption-key-file key"

    def cpu_s(command, load):
        cluster.run(command)
        time.sleep(1)
        before = sum(node.cpu_s() for node in cluster.nodes)
        run(options.benchmark, "-p", cluster.nodes[0].redis_port, "-t", "set", "-r", 10_000, "-d", 100, "-q", *load.split())
        time.sleep(5)
        return sum(node.cpu_s() for node in cluster.nodes) - before

    for name, load in [("50 clients", "-n 100000"), ("pipelines", "-n 1000000 -P 32")]:
        ratios = [cpu_s(enable, load) / cpu_s("backup disable --yes", load) for _ in range(3)]
        spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
        print(f"speed: CPU time of SET with a backup, {name}: {statistics.median(ratios):.2f} times ({spread})")
    cluster.fill(10**9)
    time.sleep(15)
    peaks = before = [node.memory_mib() for node in cluster.nodes]
    (saving := threading.Thread(target=cluster.run, args=[enable])).start()
    while saving.is_alive():
        peaks = [max(peak, node.memory_mib()) for peak, node in zip(peaks, cluster.nodes)]
        time.sleep(0.05)
    print(f"speed: memory in MiB before a snapshot of 1 GB: {before}; at most during it: {peaks}")
    started = time.monotonic()
    keys = json.loads(cluster.run("backup restore redis --as copy --json"))["loaded"]
    assert keys == cluster.client("copy").dbsize() == cluster.client("redis").dbsize()
    print(f"speed: 1 GB in {keys} keys is restored to three nodes in {time.monotonic() - started:.0f} s")


Path("key").write_text(secrets.token_hex(32))
for part in [faults, gap, speed]:
    if options.only in (None, part.__name__):
        with contextlib.ExitStack() as stack:
            part(start_s3(f"s3-{part.__name__}"))
