"""A broad load for profile-guided optimization. The compiler makes code small instead of fast if this never runs it.

It imitates applications, not the benchmarks: it has other commands, scripts, sizes and numbers of clients.
"""

import contextlib
import json
import os
import random
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import launcher
import redis

QUORATE = sys.argv[1]
# Database 0 is linearizable, like most data.
KEYSPACES = {
    "main": 'level = "linearizable"',
    "carts": 'level = "causal"\nselect = 1',
    "players": 'level = "linearizable"\nshards = 4\nselect = 2',
    "cache": 'level = "linearizable"\nquota_bytes = "4mb"\neviction = "allkeys-lru"\nselect = 3',
    "likes": 'level = "eventual"\nselect = 4',
}
ETCD_LOADS = ["fill", "put", "get", "mixed", "txn", "page", "lease", "watch --watchers 20"]

ENQUEUE = """
local options = cmsgpack.unpack(ARGV[2])
local id = redis.call('INCR', KEYS[1] .. 'id')
redis.call('HSET', KEYS[1] .. id, 'data', ARGV[1], 'options', cjson.encode(options), 'at', ARGV[3])
redis.call('LPUSH', KEYS[1] .. 'ready', id)
redis.call('XADD', KEYS[1] .. 'events', 'MAXLEN', '~', 500, '*', 'event', 'added', 'id', id)
return tostring(id)
"""
WORK = """
local id = redis.call('RPOPLPUSH', KEYS[1] .. 'ready', KEYS[1] .. 'active')
if not id then return {} end
local key = KEYS[1] .. id
local fields = redis.call('HMGET', key, 'data', 'at')
redis.call('SET', key .. ':lock', cjson.decode(fields[1]).user, 'PX', 30000)
redis.call('HINCRBY', key, 'attempts', 1)
redis.call('ZADD', KEYS[1] .. 'done', tonumber(fields[2]), id)
redis.call('ZREMRANGEBYRANK', KEYS[1] .. 'done', 0, -200)
redis.call('LREM', KEYS[1] .. 'active', -1, id)
local all = redis.call('HGETALL', key)
redis.call('DEL', key, key .. ':lock')
return {id, all, redis.call('EXISTS', key), string.match(key, '(%d+)$')}
"""
TAKE_TOKEN = """
local left = tonumber(redis.call('HGET', KEYS[1], 'left')) or 20
redis.call('HSET', KEYS[1], 'left', math.max(left - 1, 0))
redis.call('PEXPIRE', KEYS[1], 2000)
return left > 0 and 1 or 0
"""
# In MessagePack: {"attempts": 3, "tags": ["a", "b"]}.
OPTIONS = b"\x82\xa8attempts\x03\xa4tags\x92\xa1a\xa1b"


def text(chance):
    return chance.randbytes(chance.choice([4, 12, 12, 30, 100, 600])).hex()


def strings(chance, _):
    key = f"page:{chance.randrange(40_000)}"
    write = ["SET", key, text(chance), *chance.choice([[], [], ["EX", 20]])]
    return [chance.choices([["GET", key], write, ["DEL", key], ["INCR", f"views:{key[-3:]}"]], [10, 10, 1, 2])[0]]


def collections(chance, _):
    user = chance.randrange(3000)
    return chance.choice([
        [["HSET", f"session:{user}", "seen", text(chance), "cart", user], ["EXPIRE", f"session:{user}", 600]],
        [["HGETALL", f"session:{user}"], ["MGET", f"page:{user}", f"page:{user + 1}"]],
        [["SADD", f"friends:{user % 50}", user], ["SISMEMBER", f"friends:{user % 50}", user // 2]],
        [["ZINCRBY", "scores", chance.randrange(100), user], ["ZREVRANK", "scores", user]],
        [["ZRANGE", "scores", 0, 9, "REV", "WITHSCORES"]],
    ])


def queues(chance, scripts):
    user, queue = chance.randrange(3000), f"{{queue{chance.randrange(4)}}}:"
    job = json.dumps({"user": user, "text": text(chance)})
    return chance.choice([
        [["EVALSHA", scripts[ENQUEUE], 1, queue, job, OPTIONS, time.time_ns() // 10**6]],
        [["EVALSHA", scripts[WORK], 1, queue]],
        [["EVALSHA", scripts[TAKE_TOKEN], 1, f"limit:{user}"]],
        [["RPUSH", "mail", job], ["LPOP", "mail"], ["PUBLISH", "news", user]],
        [["MULTI"], ["DECRBY", f"account:{user}", 5], ["INCRBY", f"account:{user + 1}", 5], ["EXEC"]],
    ])


# The database, the applications that use it, and its share of the load.
REDIS_LOADS = [
    (0, [strings], 6),
    (0, [queues], 3),
    (0, [strings, collections, queues], 2),
    (1, [strings, strings, strings, collections], 3),
    (2, [strings, collections, queues], 1),
    (3, [strings], 1),
    (4, [strings], 1),
]


def run(*arguments):
    done = subprocess.run([QUORATE, *map(str, arguments)], capture_output=True, text=True, timeout=600)
    assert done.returncode == 0, f"{arguments}:\n{done.stdout}{done.stderr}"


def send(cluster, security, database, applications, share, number):
    """One client. Most wait for each reply, and some send pipelines."""
    chance = random.Random(number)
    port = cluster.nodes[number % len(cluster.nodes)].redis_port
    client = redis.Redis("127.0.0.1", port, database, protocol=2 + number % 2, socket_timeout=60, retry=None, **security)
    scripts = {script: client.script_load(script) for script in (ENQUEUE, WORK, TAKE_TOKEN) if queues in applications}

    connection = client.connection_pool.get_connection()
    depth = 25 if number % 4 == 0 else 1
    for _ in range(share * (20 if depth > 1 else 100)):
        commands = [command for _ in range(depth) for command in chance.choice(applications)(chance, scripts)]
        connection.send_packed_command(connection.pack_commands(commands))
        for _ in commands:
            connection.read_response()


def stop(cluster):
    """A program writes its profile only when it exits."""
    profiles = [os.environ.get("LLVM_PROFILE_FILE", "").replace("%p", str(node.request("pid"))) for node in cluster.nodes]
    for node in cluster.nodes:
        node.send_signal(signal.SIGTERM)

    deadline = time.monotonic() + 120
    while not all(node.has_exited() for node in cluster.nodes):
        assert time.monotonic() < deadline, "the nodes do not stop"
        time.sleep(0.2)
    assert all(Path(profile).stat().st_size for profile in profiles if profile), "a node has left no profile"


def train(nodes, is_secure):
    config = "".join(f'[[keyspace]]\nname = "{name}"\ndata = "redis"\n{rest}\n' for name, rest in KEYSPACES.items())
    # The program is slow while it counts.
    flags = ["--election-timeout", "3s"]
    cluster = launcher.Cluster(QUORATE, f"nodes-{nodes}", nodes, flags, config, tls=is_secure, logins=is_secure)
    with contextlib.closing(cluster):
        cluster.start_all()
        endpoints = ["--endpoints", ",".join(node.endpoint for node in cluster.nodes)]
        endpoints += ["--cacert", cluster.ca_file, "--user", "root:pw"] * is_secure
        # Otherwise, each connection would read all certificates of this machine.
        os.environ["SSL_CERT_FILE"] = cluster.ca_file
        security = dict(ssl=True, ssl_ca_certs=cluster.ca_file, username="root", password="pw") if is_secure else {}

        for load in REDIS_LOADS:
            with ThreadPoolExecutor(24) as pool:
                list(pool.map(lambda number: send(cluster, security, *load, number), range(24)))
        for load in ETCD_LOADS:
            run("bench", *load.split(), "--connections", 6, "--in-flight", 5, "--value-size", 700, "--count", 6000, *endpoints)

        run("backup", "enable", Path(f"bucket-{nodes}").resolve(), *endpoints)
        run("snapshot", "save", "--all", f"saved-{nodes}", *endpoints)
        run("snapshot", "restore", f"saved-{nodes}", "--cluster-token", "copy", "--data-dir", f"restored-{nodes}")
        run("backup", "restore", "main", "--as", "copy", *endpoints)
        stop(cluster)


for nodes, is_secure in (1, False), (3, False), (2, True):
    print(f"training a cluster of {nodes}{', with TLS and logins' * is_secure}")
    train(nodes, is_secure)

print("training the simulator")
run("sim", "--seeds", "0..30")
