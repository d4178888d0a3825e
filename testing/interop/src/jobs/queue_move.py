"""Moves a BullMQ queue from Valkey into a cluster and back, under load, as the manual describes."""

import collections
import json
import subprocess
import time
from pathlib import Path

from imports import Import, start_valkey
from launcher import free_port
from nodes import Client, Cluster, until

JOBS_PER_S = 400
LAG_MAX_S = 10


class Application:
    """One process that adds and runs jobs. All of them count in `jobs`."""

    def __init__(self, cluster, jobs, port, phase, rate=JOBS_PER_S):
        command = ["node", Path(__file__).with_name("queue.js"), port, phase, rate]
        self.process = subprocess.Popen(list(map(str, command)), stdout=subprocess.PIPE)
        self.jobs = jobs
        cluster.callback(self.process.kill)

    def wait(self):
        output, _ = self.process.communicate(timeout=120)
        assert self.process.returncode == 0
        for kind, names in json.loads(output).items():
            self.jobs[kind].update(names)

    def stop(self):
        self.process.terminate()
        self.wait()


def longest_lag_s(node, replica, seconds):
    """Writes the time to the cluster, and reads it from the replica."""
    longest_s, end = 0, time.monotonic() + seconds
    while time.monotonic() < end:
        until(lambda: Client(node).send(["SET", "time", time.monotonic()]))
        longest_s = max(longest_s, time.monotonic() - float(replica.get("time")))
        time.sleep(0.1)
    return longest_s


def check_has_time(node, replica):
    Client(node).send(["SET", "time", time.monotonic()])
    assert float(replica.get("time") or 0) > time.monotonic() - LAG_MAX_S / 2


def trial(quorate, keys):
    jobs = collections.defaultdict(collections.Counter)
    with Cluster(quorate, "--election-timeout", "1000") as cluster:
        cluster.start("")
        cluster.run("backup", "enable", Path("cluster/bucket").resolve())
        _, old_port, old = start_valkey(cluster, "--enable-debug-command", "yes")
        old.execute_command("DEBUG", "POPULATE", keys, "key", 100)

        application = Application(cluster, jobs, old_port, "before")
        moving_in = Import(cluster, f"valkey://127.0.0.1:{old_port}", "--to", f"127.0.0.1:{cluster.nodes[0].redis_port}")
        time.sleep(3)
        application.stop()
        in_s = moving_in.finish()

        leader = cluster.leader()
        node = next(node for node in cluster.nodes if node is not leader)
        application = Application(cluster, jobs, node.redis_port, "between")
        port = free_port()
        endpoints = ",".join(node.endpoint for node in cluster.nodes)
        cluster.spawn("follower", quorate, "backup", "follow", "data", "--listen", f"127.0.0.1:{port}", "--endpoints", endpoints)
        _, new_port, new = start_valkey(cluster, "--replicaof", "127.0.0.1", str(port))
        until(lambda: check_has_time(node, new), pause_s=0.1)

        steady_s = longest_lag_s(node, new, 15)
        leader.kill()
        failover_s = longest_lag_s(node, new, 15)
        cluster.launched.start_all()

        application.stop()
        start = time.monotonic()
        print(cluster.run("backup", "leave", "data", "--replica", f"valkey://127.0.0.1:{new_port}", "--yes"))
        new.execute_command("REPLICAOF", "NO", "ONE")
        out_s = time.monotonic() - start
        Application(cluster, jobs, new_port, "after", rate=0).wait()

    assert not jobs["added"] - jobs["ran"], "jobs were lost"
    repeated = (jobs["ran"] - jobs["added"]).total()
    print(f"All {jobs['added'].total()} jobs have run, {repeated} of them twice. The keyspace had {keys} other keys.")
    print(f"Writers stopped for {in_s:.1f} s on the way in, and for {out_s:.1f} s on the way out.")
    print(f"The lag was up to {steady_s:.1f} s, and {failover_s:.1f} s after the leader was killed (goal: {LAG_MAX_S} s).")
