"""Flips, cuts, zeroes and deletes each kind of file on one node of three. Nothing restarts it, and nobody helps."""

import itertools
import signal
import sys
import time

from damage import KnownCluster, cut, delete, flip, stop, zero
from nodes import until

quorate, only = sys.argv[1:]
# The pattern, and which of its files is damaged.
FILES = [
    *[(name, 0) for name in ["identity", "identity.copy", "gaps", "log/extent", "log/progress", "lock"]],
    ("log/*.wal", 0),
    ("log/*.wal", -1),
    *[(f"tables/{{{keyspace}}}/{name}", -1) for keyspace in ["default", "settings", "data", "carts"] for name in ["CURRENT", "*/list", "*/*.sst"]],
]
MOMENTS = {"stopped": signal.SIGTERM, "killed": signal.SIGKILL, "running": None}


def trial(cluster, pattern, at, damage, end):
    node = cluster.nodes[1]
    cluster.write(2)
    if end:
        stop(node, end)
    damage(until(lambda: files(cluster, node, pattern), 60)[at])
    if end:
        node.spawn()
    # A node can only refuse to read a damaged file until it has restarted.
    until(lambda: cluster.check(node), 60, 0.02)
    until(lambda: cluster.scrub(node.name), 60)
    until(lambda: cluster.check(node), 60, 0.02)
    assert "no damage" in until(lambda: cluster.scrub(node.name), 60)
    assert not node.has_exited()


def files(cluster, node, pattern):
    found = cluster.files(node, pattern)
    assert found, f"there is no {pattern}"
    return found


with KnownCluster(quorate) as cluster:
    cluster.begin()
    members = cluster.run("member", "list", "--json")
    # Now the tables have files.
    stop(cluster.nodes[1])
    cluster.nodes[1].spawn()
    count = 0
    for ((pattern, at), damage), moment in zip(itertools.product(FILES, [flip, cut, zero, delete]), itertools.cycle(MOMENTS)):
        name = f"{damage.__name__} {pattern}[{at}] while {moment}"
        if only in name:
            begun = time.monotonic()
            trial(cluster, pattern, at, damage, MOMENTS[moment])
            print(f"{name}: healed in {time.monotonic() - begun:.1f} s", flush=True)
            count += 1
    assert cluster.run("member", "list", "--json") == members, "no node has needed a new id"
    assert only or any("keeps failing" in finding["problem"] for finding in cluster.findings())
    assert not cluster.files(cluster.nodes[1], "*/*.aside-*"), "a repaired node deletes what it has set aside"
    # The repaired node is part of the majority.
    cluster.nodes.pop().kill()
    cluster.write(1)
    until(lambda: cluster.check(cluster.nodes[1]))
    print(f"{count} faults: no wrong answer, and all have healed")
