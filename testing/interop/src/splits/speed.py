"""Measures what one shard with `replicas = 3` costs, and how long a split delays requests."""

import argparse
import collections
import random
import statistics
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import redis
from nodes import VALUE_BYTES, Client, Cluster, run, until

parser = argparse.ArgumentParser(prog="cargo xtask bench split-speed")
parser.add_argument("quorate")
parser.add_argument("--only", choices=["cpu", "split"])
parser.add_argument("--rounds", type=int, default=16)
parser.add_argument("--requests", type=int, default=20_000, help="in each round; five times as many with pipelines")
parser.add_argument("--shard-mib", type=int, default=1024)
parser.add_argument("--seconds", type=int, default=30, help="how long clients work before and after the split")
options = parser.parse_args()


def cpu():
    """The speed of a machine changes within seconds. So each round loads both clusters at the same time."""
    clusters = {name: Cluster(options.quorate, "--election-timeout", "1000", name=name) for name in ["plain", "sharded"]}
    with clusters["plain"], clusters["sharded"], ThreadPoolExecutor(2) as pool:
        clusters["plain"].start("")
        clusters["sharded"].start("replicas = 3")
        # The preferred leaders take over meanwhile.
        time.sleep(4)

        def cost_us(cluster, command, pipeline):
            port, requests = until(cluster.leader).redis_port, options.requests * min(pipeline, 5)
            before_s = sum(node.cpu_s() for node in cluster.nodes)
            run("redis-benchmark", "-p", port, "-t", command, "-P", pipeline, "-n", requests, "-r", 100_000, "-d", 100)
            # Rows are written within a second.
            time.sleep(1.1 * (command == "SET"))
            return (sum(node.cpu_s() for node in cluster.nodes) - before_s) * 1e6 / requests

        print("CPU time of three nodes in µs per request: the medians of the rounds, and the quartiles of their differences.\n")
        print("| command | pipeline | plain | `replicas = 3` | difference |\n|---|---:|---:|---:|---:|")
        for command, pipeline in [("SET", 16), ("SET", 1), ("GET", 16), ("GET", 1)]:
            orders = (list(clusters)[:: -1 if number % 2 else 1] for number in range(options.rounds))
            started = ({name: pool.submit(cost_us, clusters[name], command, pipeline) for name in order} for order in orders)
            rounds = [{name: load.result() for name, load in loads.items()} for loads in started]
            plain, sharded = (statistics.median(costs[name] for costs in rounds) for name in clusters)
            low, median, high = statistics.quantiles(costs["sharded"] / costs["plain"] - 1 for costs in rounds)
            print(f"| {command} | {pipeline} | {plain:.1f} | {sharded:.1f} | {median:+.1%} ({low:+.1%} to {high:+.1%}) |")
        assert len(clusters["sharded"].keyspace()["shards"]) == 1


def work(node, keys, is_over):
    """Returns the start, the end and the error of each request."""
    client, requests, value = Client(node), [], "x" * VALUE_BYTES
    while not is_over.wait(0.002):
        one, other = (f"fill:{key}" for key in random.sample(keys, 2))
        command = random.choice([["GET", one], ["SET", one, value], ["MSET", one, value, other, value]])
        start = time.monotonic()
        try:
            error = None if client.send(command) else "a key is missing"
        except redis.RedisError as failure:
            error = str(failure)
        requests.append((start, time.monotonic(), error))
    return requests


def split():
    with Cluster(options.quorate) as cluster:
        # On three nodes, no size causes a split.
        cluster.start("replicas = 3")
        keys, is_over, pool = range((options.shard_mib << 20) // VALUE_BYTES), threading.Event(), ThreadPoolExecutor(6)
        cluster.callback(is_over.set)
        cluster.fill(keys)
        clients = [pool.submit(work, node, keys, is_over) for node in cluster.nodes * 2]
        time.sleep(options.seconds)
        [shard], begun = cluster.keyspace()["shards"], time.monotonic()
        cluster.run("keyspace", "split", "data")
        ended = time.monotonic()
        time.sleep(options.seconds)
        is_over.set()
        phases = {"before": [], "during the split": [], "afterwards": []}
        for start, end, error in (request for client in clients for request in client.result()):
            phases["before" if end < begun else "afterwards" if start > ended else "during the split"].append((end - start, error))
        print(f"\nThe command split {shard['len_bytes'] >> 20} MiB in {shard['keys']} keys within {ended - begun:.2f} s.\n")
        print("| | requests | median | longest | failed |\n|---|---:|---:|---:|---:|")
        for name, requests in phases.items():
            ms, failed = [1000 * took for took, _ in requests], sum(error is not None for _, error in requests)
            print(f"| {name} | {len(ms)} | {statistics.median(ms):.1f} ms | {max(ms):.0f} ms | {failed} |")
        errors = collections.Counter(error for requests in phases.values() for _, error in requests if error)
        assert not errors, errors
        assert Client(cluster.nodes[0]).send(["DBSIZE"]) == len(keys)


for part in [cpu, split]:
    if options.only in [None, part.__name__]:
        part()
