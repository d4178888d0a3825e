"""Interrupts each kind of job in each phase, measures large jobs, moves Kubernetes in from etcd, and BullMQ in and out."""

import argparse
import contextlib
import http.client
import itertools
import json
import signal
import subprocess
import threading
import time
from pathlib import Path

import kubernetes_move
import load_speed
import queue_move
import redis
from launcher import moment
from locks import Locks
from nodes import Client, Cluster, until

parser = argparse.ArgumentParser(prog="cargo xtask trial jobs")
parser.add_argument("quorate")
parser.add_argument("--only", default="", help="pause, kubernetes, bullmq, imports, restores, or a part of a case, such as undo-fencing")
parser.add_argument("--keys", type=int, default=1_000_000, help="for the measurements")
options = parser.parse_args()

PHASES = {
    "create": ["checking", "fencing"],
    "copy": ["checking", "loading", "fencing"],
    "convert": ["checking", "loading", "fencing"],
    "replace": ["loading"],
    "recover": ["finishing"],
    "restore": ["checking", "loading"],
    "undo": ["checking", "loading", "finishing"],
    "revert": ["loading", "finishing"],
}
RESTORES = ["restore", "undo", "revert"]
ENDED = ["done", "failed", "canceled"]
KEYS = 5_000
# A phase can be shorter than a request for it. Then the case begins again.
ATTEMPTS_MAX = 20


class Load:
    """A client on each node appends numbers to a list of its own."""

    def __init__(self, cluster):
        self.is_over = threading.Event()
        self.errors = []
        self.longest_s = 0
        self.acknowledged = {node.name: [] for node in cluster.nodes}
        self.threads = [threading.Thread(target=self.work, args=[node]) for node in cluster.nodes]
        cluster.callback(self.is_over.set)
        for thread in self.threads:
            thread.start()

    def work(self, node):
        client = Client(node)
        for number in itertools.count():
            if self.is_over.wait(0.003):
                return
            start = time.monotonic()
            try:
                client.send(["RPUSH", f"log:{node.name}", number], ["SET", f"key:{number % KEYS}", number % KEYS])
                self.acknowledged[node.name].append(number)
            except redis.RedisError as error:
                self.errors.append(str(error))
            self.longest_s = max(self.longest_s, time.monotonic() - start)

    def check(self, node, skipped=0):
        """Stops the clients. Each acknowledged number must be there once, and in order. Returns how many these are."""
        self.is_over.set()
        for thread in self.threads:
            thread.join()
        for name, acknowledged in self.acknowledged.items():
            stored = [int(number) for number in until(lambda: Client(node).send(["LRANGE", f"log:{name}", skipped, -1]))]
            assert len(stored) == len(set(stored)), f"a write of {name} was repeated"
            certain = set(acknowledged)
            assert [number for number in stored if number in certain] == acknowledged, f"a write of {name} was lost"
        return sum(map(len, self.acknowledged.values()))


def batches(count):
    return (range(first, min(first + 1000, count)) for first in range(0, count, 1000))


def fill(node, count):
    client = Client(node)
    for batch in batches(count):
        until(lambda: client.send(*(["SET", f"key:{number}", number] for number in batch)))


def check_keys(node, count, keyspace="data"):
    client = Client(node)
    for batch in batches(count):
        values = until(lambda: client.send(["KEYSPACE", keyspace], ["MGET", *(f"key:{number}" for number in batch)]))
        assert values == [b"%d" % number for number in batch], f"{keyspace} lacks a key"


def get(node, path, connection=None):
    connection = connection or http.client.HTTPConnection(node.endpoint, timeout=20)
    connection.request("GET", path)
    response = connection.getresponse()
    body = json.load(response)
    assert response.status == 200, body
    return body


def shards(node, name):
    return next(keyspace for keyspace in get(node, "/v1/health")["keyspaces"] if keyspace["name"] == name)["shards"]


def controller(cluster):
    name = shards(cluster.nodes[0], "default")[0]["leader"]
    found = [node for node in cluster.nodes if node.name == name]
    assert found, "there is no leader"
    return found[0]


def prepare_restore(cluster, kind):
    """Makes a mistake in the Redis data and in the etcd keys. `undo` is about the former, and `revert` about the latter."""
    node = cluster.nodes[0]
    load_speed.fill_etcd(node.endpoint, KEYS, 10)
    Client(node).send(["SET", "deleted", 1])
    cluster.run("backup", "enable", Path(cluster.name, "backup").resolve())
    cluster.locks = Locks(cluster)
    at = moment()
    cluster.locks.hand_over()
    Client(node).send(["RENAME", "deleted", "created"])
    cluster.run(*"kv delete key: --prefix --yes".split())
    what = {"restore": "data --as other", "undo": "data --in-place --exclude log: --yes", "revert": "default --in-place --yes"}
    return f"backup restore {what[kind]} --at {at}"


def check_restore(cluster, kind, is_done):
    node = cluster.nodes[0]
    expected = [b"1", None] if is_done and kind == "undo" else [None, b"1"]
    assert until(lambda: Client(node).send(["MGET", "deleted", "created"])) == expected
    assert len(cluster.locks.keys(b"key:")) == (KEYS if is_done and kind == "revert" else 0)
    until(lambda: cluster.run(*"kv put key:0 writable".split()), timeout_s=30)
    cluster.locks.check()


def prepare(cluster, kind):
    """Returns the command that starts a job, and the new member if it has one."""
    followers = [node for node in cluster.nodes if node is not until(lambda: controller(cluster))]
    if kind in RESTORES:
        return prepare_restore(cluster, kind), None
    if kind == "replace":
        new = cluster.launched.add()
        cluster.nodes.remove(followers[0])
        return f"member replace {followers[0].name} http://{new.peer} --yes", new
    if kind == "recover":
        cluster.run(*"keyspace create placed --level linearizable --data redis --replicas 3 --shards 8".split())
        for node in followers[:2]:
            node.kill()
            cluster.nodes.remove(node)
        command = f"member recover {followers[0].name} {followers[1].name}"
        assert json.loads(until(lambda: cluster.run(*command.split(), "--dry-run", "--json")))["shards"]
        return f"{command} --yes", None
    commands = {
        "create": "keyspace create other --level linearizable --data redis --select 5",
        "copy": "keyspace copy data other",
        "convert": "keyspace alter data --shards 2 --yes",
    }
    return commands[kind], None


def reaches(node, phase, command):
    """Returns as soon as the job is in this phase, or has ended."""
    connection = http.client.HTTPConnection(node.endpoint, timeout=20)
    while command.poll() is None:
        if any(job["phase"] == phase for job in get(node, "/v1/jobs", connection)["jobs"]):
            return True
    assert command.returncode == 0, command.stdout.read()
    return False


def ended(node):
    job = get(node, "/v1/jobs?fresh")["jobs"][0]
    assert job["phase"] in ENDED, job
    return job


def check_result(cluster, kind, is_done):
    """The job has left its whole result or nothing, and each node accepts writes."""
    node = cluster.nodes[0]
    catalog = until(lambda: get(node, "/v1/keyspaces?fresh"))
    serving = {keyspace["name"]: keyspace for keyspace in catalog["keyspaces"]}
    assert all(keyspace["state"] != "creating" for keyspace in catalog["hidden"]), catalog
    assert ("other" in serving) == (is_done and kind in ["create", "copy", "restore"]), catalog
    assert len(serving["data"]["shards"]) == (2 if is_done and kind == "convert" else 3), catalog
    check_keys(node, KEYS)
    if kind in RESTORES:
        check_restore(cluster, kind, is_done)
    if is_done and kind in ["copy", "restore"]:
        check_keys(node, KEYS, "other")
    if kind == "recover":
        until(lambda: Client(node).send(["KEYSPACE", "placed"], *(["SET", number, 1] for number in range(100))))
    assert {member["name"] for member in get(node, "/v1/status")["members"]} == {node.name for node in cluster.nodes}
    for node in cluster.nodes:
        until(lambda: Client(node).send(["SET", "last", 1], ["SELECT", 5], ["SET", "last", 1]), timeout_s=30)


def interrupt(name, kind, phase, victim, number):
    """Returns whether the signal was sent."""
    with Cluster(options.quorate, name=name) as cluster:
        cluster.start("shards = 3", nodes=5 if kind == "recover" else 3)
        fill(cluster.nodes[0], KEYS)
        line, new = prepare(cluster, kind)
        load = Load(cluster)
        leader = until(lambda: controller(cluster))
        survivor = next(node for node in cluster.nodes if node is not leader)
        arguments = [options.quorate, *line.split(), "--endpoints", f"{leader.endpoint},{survivor.endpoint}"]
        command = subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        cluster.callback(command.kill)
        if not reaches(leader, phase, command):
            return False
        target = leader if victim == "node" else command
        target.send_signal(number)
        if new:
            new.spawn()
            cluster.nodes.append(new)
        # Without its node, a recovery has no majority, and a replacement must not remove another member.
        with contextlib.suppress(AssertionError, OSError):
            until(lambda: ended(survivor), timeout_s=5)
        if number == signal.SIGSTOP:
            target.send_signal(signal.SIGCONT)
        elif victim == "node":
            leader.spawn()
        job = until(lambda: ended(survivor))
        said, _ = command.communicate(timeout=120)
        is_done = job["phase"] == "done"
        assert command.returncode != 0 or is_done, said
        assert command.returncode != 1 or not is_done, said
        if (victim, number) == ("command", signal.SIGINT):
            # A job that needs data from its command is canceled.
            assert command.returncode == 0 or "continues in the cluster" in said or (kind in RESTORES and not is_done), said
        check_result(cluster, kind, is_done)
        writes = load.check(survivor)
        print(f"| {name} | {job['phase']} | {job['attempt']} | {command.returncode} | {writes} | {len(load.errors)} |")
        return True


def interruptions():
    cases = {
        f"{kind}-{phase}-{victim}-{number.name}": (kind, phase, victim, number)
        for kind, phases in PHASES.items()
        for phase in phases
        for victim in ["command", "node"]
        for number in [signal.SIGINT, signal.SIGKILL, signal.SIGSTOP]
    }
    names = [name for name in cases if options.only in name]
    assert names, "--only names no case"
    print("| case | job | attempts | exit code | checked writes | errors of clients |\n|---|---|---:|---:|---:|---:|")
    for name in names:
        assert any(interrupt(name, *cases[name]) for _ in range(ATTEMPTS_MAX)), f"{name}: the phase was never seen"


def pause():
    """The lists of the clients are long, so the pause must grow neither with the keys nor with their values."""
    with Cluster(options.quorate, "--election-timeout", "1000") as cluster:
        cluster.start("shards = 8")
        first = cluster.nodes[0]
        fill(first, options.keys)
        elements = options.keys // 4
        for node, batch in itertools.product(cluster.nodes, batches(elements)):
            Client(first).send(["RPUSH", f"log:{node.name}", *batch])
        load = Load(cluster)
        start = time.monotonic()
        print(cluster.run(*"keyspace alter data --shards 2 --yes".split()))
        took_s = time.monotonic() - start
        time.sleep(1)
        writes = load.check(first, skipped=elements)
        check_keys(first, options.keys)
        print(f"It took {took_s:.1f} s. The slowest of {writes} writes took {load.longest_s * 1000:.0f} ms.")
        assert not load.errors, load.errors[:10]


# A shell starts background commands with this signal ignored, and children would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)
parts = {
    "pause": pause,
    "kubernetes": lambda: kubernetes_move.trial(options.quorate),
    "bullmq": lambda: queue_move.trial(options.quorate, options.keys),
    "imports": lambda: load_speed.imports(options.quorate, options.keys),
    "restores": lambda: load_speed.restores(options.quorate, options.keys),
}
if options.only not in parts:
    interruptions()
for name, part in parts.items():
    if options.only in ["", name]:
        part()
