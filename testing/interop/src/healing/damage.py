"""A cluster with each kind of keyspace, whose data is known, and ways to damage its files."""

import base64
import json
import random
import signal
import subprocess
import time
import urllib.request
from pathlib import Path

import redis
from nodes import Client, Cluster, run, until

KEYSPACES = """shards = 4
[[keyspace]]
name = "carts"
level = "causal"
data = "redis"
select = 1
writes = 2
[[keyspace]]
name = "settings"
level = "linearizable"
"""
KEYS = 40
chance = random.Random(1)


def used(content):
    return len(content.rstrip(b"\0"))


def flip(path, at=None):
    content = bytearray(path.read_bytes())
    if at is None:
        at = chance.choice([at for at, byte in enumerate(content) if byte] or [0])
    content[at : at + 1] = [byte ^ 1 << chance.randrange(8) for byte in content[at : at + 1]]
    path.write_bytes(content)


def cut(path):
    content = path.read_bytes()
    path.write_bytes(content[: used(content) // 2])


def zero(path):
    content = path.read_bytes()
    path.write_bytes(content[: used(content) // 3].ljust(len(content), b"\0"))


def delete(path):
    path.unlink()


def etcd(node, keyspace, call, **fields):
    body = {name: base64.b64encode(value).decode() if isinstance(value, bytes) else value for name, value in fields.items()}
    request = urllib.request.Request(f"http://{node.endpoint}/v3/kv/{call}", json.dumps(body).encode(), {"quorate-keyspace": keyspace})
    return json.load(urllib.request.urlopen(request, timeout=10))


def stop(node, number=signal.SIGTERM):
    node.send_signal(number)
    while not node.has_exited():
        time.sleep(0.02)
    node.kill()


class KnownCluster(Cluster):
    def __init__(self, quorate):
        super().__init__(quorate, "--segment-bytes", 256 << 10)
        self.values = {}

    def begin(self, nodes=3):
        self.start(KEYSPACES, nodes)
        listed = json.loads(self.run("keyspace", "list", "--json"))["keyspaces"]
        self.spaces = {keyspace["name"]: keyspace["id"] for keyspace in listed}
        self.write(KEYS)

    def write(self, count):
        """Adds keys to all keyspaces. None is overwritten, so even a stale read has one right answer."""
        node = self.nodes[0]
        for _ in range(count):
            key, value = b"key:%d" % len(self.values), chance.randbytes(1500)
            until(lambda: Client(node).send(["SET", key, value], ["SELECT", 1], ["SET", key, value]), 30, 0.1)
            for keyspace in ["default", "settings"]:
                until(lambda: etcd(node, keyspace, "put", key=key, value=value), 30, 0.1)
            self.values[key] = value

    def read(self, node, keyspace):
        if keyspace in ["data", "carts"]:
            values = Client(node).send(["SELECT", int(keyspace == "carts")], ["MGET", *self.values])
            return {key: value for key, value in zip(self.values, values) if value is not None}
        pairs = etcd(node, keyspace, "range", key=b"key:", range_end=b"key;").get("kvs", [])
        return {base64.b64decode(pair["key"]): base64.b64decode(pair["value"]) for pair in pairs}

    def check(self, node, keyspaces=None):
        """Raises an error that `until` repeats if the node is not ready, and another one if it is wrong."""
        errors = []
        for keyspace in keyspaces or self.spaces:
            try:
                found = self.read(node, keyspace)
            except (OSError, redis.RedisError) as error:
                errors.append(error)
                continue
            # A causal read can lack the last writes, but not the first ones.
            is_behind = keyspace == "carts" and len(found) >= KEYS and found.items() <= self.values.items()
            if found != self.values and not is_behind:
                raise RuntimeError(f"{node.name} has a wrong answer in {keyspace}: {len(found)} of {len(self.values)} keys")
            assert found == self.values
        assert not errors, errors

    def files(self, node, pattern):
        return sorted(Path(node.data).glob(pattern.format(**self.spaces)))

    def findings(self):
        done = subprocess.run([self.quorate, "status", "--json", "--endpoints", self.nodes[0].endpoint], capture_output=True, text=True)
        return json.loads(done.stdout)["findings"]

    def scrub(self, *names):
        return run(self.quorate, "member", "scrub", *names, "--endpoints", self.nodes[0].endpoint)
