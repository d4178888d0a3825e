"""Three nodes with one shard get data, grow, and lose a node for good, while clients work and nobody intervenes."""

import argparse
import collections
import itertools
import json
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import glide_sync as glide
import redis
from nodes import VALUE_BYTES, Client, Cluster, run, until

ACCOUNTS = [f"account:{number}" for number in range(20)]
# The lists change, so that they stay short and reach all shards.
LISTS, APPENDS_PER_LIST = 8, 20
COUNTERS = 100
parser = argparse.ArgumentParser(prog="cargo xtask trial growth")
parser.add_argument("quorate")
parser.add_argument("--nodes", type=int, default=9)
parser.add_argument("--split-mib", type=int, default=16)
parser.add_argument("--data-mib", type=int, help="default: 11 times --split-mib, which gives 16 shards")
parser.add_argument("--repair-after", default="20s")
options = parser.parse_args()
is_over, history, numbers = threading.Event(), [], itertools.count()
begun = time.monotonic()
glide.Logger.set_logger_config(glide.LogLevel.OFF)


def report(text):
    print(f"{time.monotonic() - begun:4.0f} s  {text}")


def transact(process, client, steps, *others):
    """Records a transaction with reads and appends. Returns the replies to the other commands."""
    commands = [["RPUSH", f"list:{key}", value] if f == "append" else ["LRANGE", f"list:{key}", 0, -1] for f, key, value in steps]
    history.append({"type": "invoke", "process": process, "f": "txn", "value": steps})
    try:
        replies = client.send(["MULTI"], *commands, *others, ["EXEC"])
    except redis.RedisError as error:
        history.append({"type": "info", "process": process, "f": "txn", "value": steps, "error": str(error)[:50]})
        raise
    seen = [[f, key, list(map(int, reply)) if f == "r" else value] for (f, key, value), reply in zip(steps, replies)]
    history.append({"type": "ok", "process": process, "f": "txn", "value": seen})
    return replies[len(steps) :]


def check_sum(balances):
    assert sum(int(balance or 0) for balance in balances) == 0, f"half of a transfer: {balances}"


def transfer_and_append(process):
    while not is_over.is_set():
        client = Client(random.choice(cluster.nodes))
        try:
            for _ in range(10):
                number, amount, (payer, payee) = next(numbers), random.randrange(100), random.sample(ACCOUNTS, 2)
                keys = [number // APPENDS_PER_LIST + at for at in random.sample(range(LISTS), random.randint(1, 3))]
                steps = [random.choice([["append", key, number], ["r", key, None]]) for key in keys]
                if number % 10 == 0:
                    check_sum(*transact(process, client, steps, ["MGET", *ACCOUNTS]))
                else:
                    transact(process, client, steps, *[["DECRBY", payer, amount], ["INCRBY", payee, amount]] * (number % 2))
                time.sleep(0.05)
        except redis.RedisError:
            time.sleep(0.2)


def count(name, client):
    """One cluster client for the whole trial, as in `clients.js`. Its last round must have no error."""
    values, errors, is_last = [0] * COUNTERS, 0, False
    while not is_last:
        is_last = is_over.is_set()
        for key in range(COUNTERS):
            try:
                value = client.incr(f"{name}:{key}")
                assert value > values[key], f"{name} has lost an increment"
                values[key] = value
            except (redis.RedisError, redis.exceptions.RedisClusterException, glide.GlideError):
                if is_last:
                    raise
                errors += 1
            time.sleep(0.03)
    report(f"{name}: {sum(values)} increments, {errors} errors")


def settled():
    for client in clients:
        if client.done():
            raise RuntimeError("a client has stopped") from client.exception()
    if stopped := [node.name for node in cluster.nodes if node.has_exited()]:
        raise RuntimeError(f"{stopped} have stopped")
    keyspace, sizes = cluster.keyspace(), {node.name: 0 for node in cluster.nodes}
    assert keyspace["splitting"] is None and not keyspace["uncounted_shards"], keyspace
    for shard in keyspace["shards"]:
        assert len(shard["replicas"]) == 3 and set(shard["replicas"]) <= set(sizes), shard
        assert shard["leader"] and not shard["moving_to"] and not shard["lags"], shard
        assert shard["len_bytes"] <= options.split_mib << 20, shard
        for name in shard["replicas"]:
            sizes[name] += shard["len_bytes"]
    fullest = max(sizes.values()) * len(sizes) / sum(sizes.values())
    assert fullest <= 1.3 and min(sizes.values()) > 0, sizes
    report(f"{len(keyspace['shards'])} shards have 3 replicas on {len(sizes)} nodes; the fullest has {fullest:.2f} times the average")


# All nodes share the cores of one machine, so they get more time for elections.
flags = f"--redis-followers redirect --election-timeout 1000 --repair-after {options.repair_after}"
with Cluster(options.quorate, *flags.split()) as cluster:
    cluster.start(f'replicas = 3\nsplit_bytes = "{options.split_mib}mb"')
    assert len(cluster.keyspace()["shards"]) == 1
    port, pool = cluster.nodes[0].redis_port, ThreadPoolExecutor(8)
    cluster.callback(is_over.set)
    configuration = glide.GlideClusterClientConfiguration([glide.NodeAddress("127.0.0.1", port)], request_timeout=10_000)
    clients = [pool.submit(transfer_and_append, process) for process in range(4)]
    clients.append(pool.submit(count, "redis-py", redis.RedisCluster("127.0.0.1", port, socket_timeout=10)))
    clients.append(pool.submit(count, "GLIDE", glide.GlideClusterClient.create(configuration)))
    javascript = cluster.spawn("clients", "node", Path(__file__).with_name("clients.js"), str(port))

    keys, parts = range(((options.data_mib or 11 * options.split_mib) << 20) // VALUE_BYTES), options.nodes - 2
    for part in range(parts):
        if part:
            cluster.add()
        cluster.fill(keys[part::parts])
        keyspace = cluster.keyspace()
        report(f"nodes: {len(cluster.nodes)}, MiB: {keyspace['len_bytes'] >> 20}, shards: {len(keyspace['shards'])}")
    until(settled, 600)
    victim = until(cluster.leader)
    cluster.nodes.remove(victim)
    victim.kill()
    report(f"killed {victim.name}")
    until(settled, 900)

    is_over.set()
    javascript.communicate(timeout=120)
    for client in clients:
        client.result()
    for line in Path("clients.log").read_text().splitlines():
        report(line)
    assert javascript.returncode == 0
    client = Client(cluster.nodes[-1])
    for key in range(next(numbers) // APPENDS_PER_LIST + LISTS):
        until(lambda: transact(0, client, [["r", key, None]]))
    check_sum(client.send(["MGET", *ACCOUNTS]))
    for some in (keys[at : at + 1000] for at in keys[::1000]):
        assert client.send(["EXISTS", *(f"fill:{key}" for key in some)]) == len(some), f"keys in {some} are lost"

    Path("history.jsonl").write_text("".join(json.dumps(event) + "\n" for event in history))
    outcomes = collections.Counter(event.get("error", "ok") for event in history if event["type"] != "invoke")
    report(f"transactions: {dict(outcomes)}")
    assert outcomes["ok"] > 0.9 * outcomes.total()
    print(run(options.quorate, "analyze", "history", "history.jsonl", "--level", "strict-serializable"))
