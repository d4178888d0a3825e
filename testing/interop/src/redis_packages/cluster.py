"""Clients of Redis Cluster use a keyspace with shards. Arguments: the ports of the nodes, which redirect clients."""

import subprocess
import sys
import time

from redis.cluster import RedisCluster

PORTS = [port for port in sys.argv[1:] if port.isdigit()]
KEYS = [f"python:{number}" for number in range(500)]

# The client must send requests to all nodes, once each of them leads some shards.
until = time.monotonic() + 60
while True:
    cluster = RedisCluster(host="127.0.0.1", port=int(PORTS[0]))
    leaders = {cluster.get_node_from_key(key).port for key in KEYS}
    if len(leaders) == len(PORTS):
        break
    assert time.monotonic() < until, leaders
    time.sleep(1)

assert all(cluster.set(key, 1) for key in KEYS)
pipeline = cluster.pipeline()
for key in KEYS:
    pipeline.incr(key)
assert pipeline.execute() == [2] * len(KEYS)
assert cluster.mget_nonatomic(KEYS) == [b"2"] * len(KEYS)
assert cluster.pipeline(transaction=True).incr("{tag}:a").incr("{tag}:b").execute() == [1, 1]
assert cluster.evalsha(cluster.script_load("return redis.call('INCR', KEYS[1])"), 1, KEYS[0]) == 3
assert {key.decode() for key in cluster.scan_iter("python:*", count=1000)} == set(KEYS)
print("redis-py RedisCluster: works", flush=True)


def run(program, *arguments, **options):
    command = [program, "-p", PORTS[0], *arguments]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=120, **options).stdout


lines = run("redis-cli", "-c", input="".join(f"INCR {key}\n" for key in KEYS[1:])).splitlines()
assert [line for line in lines if not line.startswith("-> Redirected")] == ["3"] * (len(KEYS) - 1), lines
print("redis-cli -c: works", flush=True)

report = run("redis-benchmark", "--cluster", "-q", "-n", "2000", "-c", "12", "-t", "set,get,incr,lpush,mset")
assert f"{len(PORTS)} master nodes" in report and report.count("requests per second") == 5, report
print("redis-benchmark --cluster: works", flush=True)
