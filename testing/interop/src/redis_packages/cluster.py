"""Clients of Redis Cluster use nodes that redirect them.

Arguments: the ports of the nodes, and `--shards` if all nodes but the first lead some shards.
"""

import subprocess
import sys
import time

import glide_sync as glide
from redis.cluster import RedisCluster

PORTS = [port for port in sys.argv[1:] if port.isdigit()]
PRIMARIES = len(PORTS) - 1 if "--shards" in sys.argv else 1
LIBRARY = "#!lua name=library\nredis.register_function('seven', function() return 7 end)"
KEYS = [f"python:{number}" for number in range(500)]

# The client must send requests to all primaries, once each of them leads its shards.
until = time.monotonic() + 60
while True:
    cluster = RedisCluster(host="127.0.0.1", port=int(PORTS[0]))
    leaders = {cluster.get_node_from_key(key).port for key in KEYS}
    if len(leaders) == PRIMARIES:
        break
    assert time.monotonic() < until, leaders
    time.sleep(1)
# Keys are listed exactly once only while no leader changes.
slots = None
while slots != (slots := cluster.cluster_slots()):
    time.sleep(5)
cluster = RedisCluster(host="127.0.0.1", port=int(PORTS[0]))

assert all(cluster.set(key, 1) for key in KEYS)
pipeline = cluster.pipeline()
for key in KEYS:
    pipeline.incr(key)
assert pipeline.execute() == [2] * len(KEYS)
assert cluster.mget_nonatomic(KEYS) == [b"2"] * len(KEYS)
assert cluster.pipeline(transaction=True).incr("{tag}:a").incr("{tag}:b").execute() == [1, 1]
assert cluster.evalsha(cluster.script_load("return redis.call('INCR', KEYS[1])"), 1, KEYS[0]) == 3
# These go to every primary.
assert len(cluster.get_primaries()) == PRIMARIES
assert sorted(key.decode() for key in cluster.scan_iter("python:*", count=20)) == sorted(KEYS)
assert sorted(key.decode() for key in cluster.keys("python:*", target_nodes=cluster.PRIMARIES)) == sorted(KEYS)
assert cluster.dbsize(target_nodes=cluster.PRIMARIES) == len(KEYS) + 2
cluster.function_load(LIBRARY)
dump = cluster.function_dump()
cluster.function_delete("library")
cluster.function_restore(dump)
assert all(cluster.fcall("seven", 1, key) == 7 for key in KEYS[:50])
cluster.function_flush()
subscriber = cluster.pubsub()
subscriber.subscribe("channel")
assert subscriber.get_message(timeout=20)["type"] == "subscribe"
assert cluster.pubsub_numsub("channel", target_nodes=cluster.ALL_NODES) == [(b"channel", 1)]
print("redis-py RedisCluster: works", flush=True)

# GLIDE sends to all primaries at the same time.
addresses = [glide.NodeAddress("127.0.0.1", int(PORTS[0]))]
client = glide.GlideClusterClient.create(glide.GlideClusterClientConfiguration(addresses, request_timeout=20000))
assert client.dbsize() == len(KEYS) + 2
cursor, scanned = glide.ClusterScanCursor(), []
while not cursor.is_finished():
    cursor, keys = client.scan(cursor, match="python:*")
    scanned += keys
assert sorted(key.decode() for key in scanned) == sorted(KEYS)
assert client.function_load(LIBRARY) == b"library"
dump = client.function_dump()
assert client.function_delete("library") == client.function_restore(dump) == "OK"
assert all(client.fcall("seven", [key]) == 7 for key in KEYS[:50])
assert client.function_delete("library") == "OK"
print("GLIDE cluster client: works", flush=True)


def run(program, *arguments, **options):
    command = [program, "-p", PORTS[0], *arguments]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=120, **options).stdout


lines = run("redis-cli", "-c", input="".join(f"INCR {key}\n" for key in KEYS[1:])).splitlines()
assert [line for line in lines if not line.startswith("-> Redirected")] == ["3"] * (len(KEYS) - 1), lines
print("redis-cli -c: works", flush=True)

# It refuses a cluster with one primary.
if PRIMARIES > 1:
    report = run("redis-benchmark", "--cluster", "-q", "-n", "2000", "-c", "10", "-t", "set,get,incr,lpush,mset")
    assert f"{PRIMARIES} master nodes" in report and report.count("requests per second") == 5, report
    print("redis-benchmark --cluster: works", flush=True)

assert client.flushall() == "OK" and client.dbsize() == 0
