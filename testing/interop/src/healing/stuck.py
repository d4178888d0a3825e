"""Damages several nodes at once. If no good copy is left, runs the commands that health gives."""

import itertools
import shlex
import signal
import sys
from pathlib import Path

from damage import KnownCluster, cut, flip, stop
from nodes import Client, until

quorate, only = sys.argv[1:]


def find_value(cluster, node, pattern, value):
    # In the log, the checksum of a sector can interrupt one of these parts.
    parts = value[100:132], value[132:164]
    places = [(path, max(map(path.read_bytes().find, parts))) for path in cluster.files(node, pattern)]
    return [place for place in places if place[1] >= 0]


def write_until_in_tables(cluster, values):
    """Redis data reaches the tables later than the log. A node that stops before that has no table to damage."""
    for node, value in itertools.product(cluster.nodes, values):
        # A compaction can delete a file that was just listed.
        while not until(lambda: find_value(cluster, node, "tables/{data}/*/*.sst", value), 10):
            assert len(cluster.values) < 10_000, f"the tables of {node.name} lack a value"
            cluster.write(10)


def flip_value(cluster, node, pattern, value):
    places = find_value(cluster, node, pattern, value)
    assert places, f"no {pattern} has the value"
    for place in places:
        flip(*place)


def restart(cluster, damage=lambda node: None, end=signal.SIGTERM):
    for node in cluster.nodes:
        stop(node, end)
    for node in cluster.nodes:
        damage(node)
    for node in cluster.nodes:
        node.spawn()


def advice(cluster, keyspace):
    """The last command of the finding, without the program."""
    found = [finding for finding in cluster.findings() if finding["kind"] == "no-good-copy" and finding["keyspace"] == keyspace]
    assert found and "systemctl" not in found[0]["fix"], found
    return shlex.split(found[0]["fix"].splitlines()[-1], comments=True)[1:]


def accept_loss(cluster, keyspace):
    flag = until(lambda: advice(cluster, keyspace))[-1]
    for node in cluster.nodes:
        command = Path(f"/proc/{node.request('pid')}/cmdline").read_text().split("\0")[:-1]
        stop(node)
        cluster.spawn(f"accepting-{node.name}", *command, flag)


def each_log_lacks_another_entry(cluster):
    cluster.begin()
    cluster.write(6)
    values = list(cluster.values.values())[-5:]
    restart(cluster, lambda node: flip_value(cluster, node, "log/*.wal", values.pop(0)), signal.SIGKILL)
    for node in cluster.nodes:
        until(lambda: cluster.check(node, ["data", "default", "settings"]), 60)


def two_nodes_lose_their_tables(cluster):
    cluster.begin()
    write_until_in_tables(cluster, cluster.values.values())
    restart(cluster, lambda node: [cut(path) for path in cluster.files(node, "tables/*/*/*.sst") if node != cluster.nodes[0]])
    for node in cluster.nodes:
        until(lambda: cluster.check(node), 60)


def each_node_loses_another_shard(cluster):
    cluster.begin()
    value = lambda number: bytes(reversed(list(cluster.values.values())[number]))
    # These keys are in three shards. Their neighbors keep them out of the blocks of other shards.
    keys = ["{a}", "{b}", "{c}"]
    for number, key in enumerate(keys):
        Client(cluster.nodes[0]).send(["SET", key, value(number) * 8])
    cluster.write(40)
    write_until_in_tables(cluster, map(value, range(3)))
    restart(cluster, lambda node: flip_value(cluster, node, "tables/{data}/*/*.sst", value(cluster.nodes.index(node))))
    for node in cluster.nodes:
        until(lambda: cluster.check(node), 60)
        assert Client(node).send(["MGET", *keys]) == [value(number) * 8 for number in range(3)]
    until(cluster.scrub, 60)


def all_lose_an_entry(cluster):
    cluster.begin()
    value = bytes(range(256))
    Client(cluster.nodes[0]).send(["SET", "last", value], ["WAIT", 2, 5000])
    restart(cluster, lambda node: flip_value(cluster, node, "log/*.wal", value), signal.SIGKILL)
    until(lambda: cluster.check(cluster.nodes[0], ["default", "settings", "carts"]), 60)
    accept_loss(cluster, "data")
    until(lambda: cluster.check(cluster.nodes[0]), 60)
    assert Client(cluster.nodes[0]).send(["GET", "last"]) is None


def all_lose_their_tables(cluster):
    cluster.begin()
    cluster.write(40)
    cluster.run("backup", "enable", Path("bucket").absolute().as_uri())
    restart(cluster, lambda node: [cut(path) for path in cluster.files(node, "tables/{settings}/*/*.sst")])
    until(lambda: cluster.check(cluster.nodes[0], ["default", "data", "carts"]), 60)
    assert all(cluster.files(node, "tables/{settings}.aside-*/*/*.sst") for node in cluster.nodes), "nothing is deleted"
    cluster.run(*until(lambda: advice(cluster, "settings")))
    cluster.run("backup", "restore", "settings", "--as", "settings")
    until(lambda: cluster.check(cluster.nodes[0]), 60)


def a_single_node_has_the_data_in_memory(cluster):
    cluster.begin(nodes=1)
    write_until_in_tables(cluster, cluster.values.values())
    restart(cluster)
    node = cluster.nodes[0]
    until(lambda: cluster.check(node))
    flip(cluster.files(node, "tables/{data}/*/*.sst")[0], 50)
    cluster.spawn("scrub", quorate, "member", "scrub", "--endpoints", node.endpoint)
    cluster.run(*until(lambda: advice(cluster, "data")))
    restart(cluster)
    assert until(lambda: Client(node).send(["KEYSPACE", "data-saved"], ["MGET", *cluster.values])) == list(cluster.values.values())


def damage_on_all_nodes_is_found_before_one_gives_up(cluster):
    cluster.begin()
    cluster.write(40)
    restart(cluster)
    for number, node in enumerate(cluster.nodes):
        until(lambda: cluster.check(node), 60)
        flip_value(cluster, node, "tables/{default}/*/*.sst", cluster.values[b"key:%d" % (20 * number)])
    cluster.spawn("scrub", quorate, "member", "scrub", "n1", "--endpoints", cluster.nodes[0].endpoint)
    until(lambda: advice(cluster, "default"), 60)
    for node in cluster.nodes:
        assert not cluster.files(node, "tables/*.aside-*")
        cluster.check(node, ["data", "settings", "carts"])


def lost_causal_writes_are_reported(cluster):
    cluster.begin()
    *holders, stale = cluster.nodes
    stop(stale)
    values = [bytes(reversed(value)) * 4 for value in cluster.values.values()]
    for number, value in enumerate(values * 4):
        until(lambda: Client(holders[0]).send(["SELECT", 1], ["SET", number, value]))
    for node in holders:
        stop(node)
        flip_value(cluster, node, "tables/{carts}/*/*.sst", values[1])
    for node in cluster.nodes:
        node.spawn()

    def is_reported():
        assert any("destroyed writes to carts" in finding["problem"] for finding in cluster.findings())

    until(lambda: cluster.check(holders[0]), 60)
    until(is_reported, 60)


def a_single_node_repairs_its_log_from_memory(cluster):
    cluster.begin(nodes=1)
    value = bytes(range(256))
    node = cluster.nodes[0]
    Client(node).send(["SET", "last", value])
    flip_value(cluster, node, "log/*.wal", value)
    assert "found damage" in cluster.scrub()
    restart(cluster, end=signal.SIGKILL)
    assert until(lambda: Client(node).send(["GET", "last"])) == value


CASES = [
    damage_on_all_nodes_is_found_before_one_gives_up,
    lost_causal_writes_are_reported,
    a_single_node_repairs_its_log_from_memory,
    each_log_lacks_another_entry,
    two_nodes_lose_their_tables,
    each_node_loses_another_shard,
    all_lose_an_entry,
    all_lose_their_tables,
    a_single_node_has_the_data_in_memory,
]
for case in CASES:
    if only in case.__name__:
        with KnownCluster(quorate) as cluster:
            case(cluster)
        print(case.__name__.replace("_", " "), flush=True)
