"""Measures how long writers stop for an import, and a restore beside Valkey and etcd. No figure is an error."""

import base64
import http.client
import json
import os
import re
import subprocess
import time
from pathlib import Path

from imports import Import, start_etcd, start_valkey
from launcher import moment
from nodes import VALUE_BYTES, Client, Cluster, run, until

QUEUE_COMMANDS_PER_S = 10_000
QUEUE_S = 15
TICKS_PER_S = 100
# Each call moves 25 jobs through a queue, with 100 commands.
WORK = """for job = 1, 25 do
  local id = redis.call('INCR', 'ids')
  redis.call('RPUSH', 'waiting', id)
  redis.call('LREM', 'active', 1, redis.call('LMOVE', 'waiting', 'active', 'LEFT', 'RIGHT'))
end"""


def one_node(quorate):
    cluster = Cluster(quorate, "--election-timeout", "1000", name="speed")
    cluster.start("", nodes=1)
    return cluster


def follow_redis(cluster, port, *flags):
    return Import(cluster, f"valkey://127.0.0.1:{port}", "--to", f"127.0.0.1:{cluster.nodes[0].redis_port}", *flags)


def queues(quorate):
    """An import that is behind must catch up before it ends, so its stop is an upper bound of its lag."""
    with one_node(quorate) as cluster:
        _, port, source = start_valkey(cluster)
        for database in range(2):
            source.eval("redis.call('SELECT', ARGV[1]) for id = 1, 50000 do redis.call('RPUSH', 'waiting', -id) end", 0, database)
        following = follow_redis(cluster, port, "--no-compare")
        start = time.monotonic()
        for tick in range(QUEUE_S * TICKS_PER_S):
            time.sleep(max(0, start + tick / TICKS_PER_S - time.monotonic()))
            source.eval(f"redis.call('SELECT', ARGV[1]) {WORK}", 0, tick % 2)
        rate = QUEUE_S * QUEUE_COMMANDS_PER_S / (time.monotonic() - start)
        print(f"After {rate:.0f} queue commands a second, the import ends {following.finish():.2f} s after the last one.")
        assert Client(cluster.nodes[0]).send(["LRANGE", "waiting", 0, -1]) == source.lrange("waiting", 0, -1)


def fill_etcd(address, count, len_bytes):
    def put(number):
        fields = {"key": b"key:%d" % number, "value": os.urandom(len_bytes)}
        return {"request_put": {name: base64.b64encode(data).decode() for name, data in fields.items()}}

    until(lambda: run("etcdctl", "--endpoints", address, "get", "ready"))
    connection = http.client.HTTPConnection(address, timeout=60)
    for first in range(0, count, 100):
        connection.request("POST", "/v3/kv/txn", json.dumps({"success": list(map(put, range(first, first + 100)))}))
        response = json.load(connection.getresponse())
        assert response.get("succeeded"), response


def stops(quorate, keys):
    for flags in [[], ["--no-compare"]]:
        with one_node(quorate) as cluster:
            _, port, source = start_valkey(cluster, "--enable-debug-command", "yes")
            source.execute_command("DEBUG", "POPULATE", keys, "key", 100)
            print(f"Redis, {keys} keys of 100 bytes {flags}: writers stop for {follow_redis(cluster, port, *flags).finish():.1f} s")
            _, address = start_etcd(cluster, "http")
            fill_etcd(address, keys // 10, 1000)
            following = Import(cluster, f"etcd://{address}", "--to", cluster.nodes[0].endpoint, *flags)
            print(f"etcd, {keys // 10} keys of 1,000 bytes {flags}: writers stop for {following.finish():.1f} s")


def peak_mib(pid):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) >> 10


def run_measured(*command):
    """Returns its peak memory in MiB."""
    _, status, usage = os.wait4(subprocess.Popen(command, stdout=subprocess.DEVNULL).pid, 0)
    assert status == 0, command
    return usage.ru_maxrss >> 10


def show(name, start, command_mib, server):
    """Prints a row of the table, and returns its seconds."""
    took_s = time.monotonic() - start
    print(f"| {name} | {took_s:.1f} | {command_mib} | {peak_mib(server)} |", flush=True)
    return took_s


def restore_backup(quorate, keyspace):
    with one_node(quorate) as cluster:
        node = cluster.nodes[0]
        start = time.monotonic()
        line = f"backup restore {keyspace} --as restored --from {keyspace}-backup --endpoints {node.endpoint}"
        return show(f"backup restore {keyspace}", start, run_measured(quorate, *line.split()), node.request("pid"))


def undo_one_key(quorate, cluster):
    """Prints what the undo of one key costs its node, and the longest write to another key meanwhile."""
    node = cluster.nodes[0]
    client = Client(node)
    client.send(["SET", "cart:1", "lamp"])
    at = moment()
    client.send(["DEL", "cart:1"])

    pid = node.request("pid")
    # This resets the peak to the present size.
    Path(f"/proc/{pid}/clear_refs").write_text("5")
    before_mib = peak_mib(pid)
    line = f"backup restore data --at {at} --in-place --prefix cart:1 --yes --endpoints {node.endpoint}"
    command = subprocess.Popen([quorate, *line.split()], stdout=subprocess.DEVNULL)

    longest_s = 0
    while command.poll() is None:
        start = time.monotonic()
        client.send(["SET", "other", 1])
        longest_s = max(longest_s, time.monotonic() - start)
        time.sleep(0.005)
    assert client.send(["GET", "cart:1"]) == b"lamp"
    print(f"| undo of one key; longest other write {longest_s:.3f} s | | | +{peak_mib(pid) - before_mib} |", flush=True)


def restore_redis(quorate, keys):
    """Returns how many times as long as Valkey the restore of a backup takes."""
    with one_node(quorate) as cluster:
        node = cluster.nodes[0]
        writer, _, source = start_valkey(cluster, "--dbfilename", "large.rdb")
        for first in range(0, keys, 1000):
            source.mset({f"key:{number}": os.urandom(VALUE_BYTES) for number in range(first, first + 1000)})
        source.save()
        writer.kill()
        start = time.monotonic()
        reader, _, _ = start_valkey(cluster, "--dbfilename", "large.rdb")
        valkey_s = show("Valkey loads its dump", start, "", reader.pid)
        reader.kill()
        start = time.monotonic()
        command_mib = run_measured(quorate, "import", "large.rdb", "--to", f"127.0.0.1:{node.redis_port}")
        show("import", start, command_mib, node.request("pid"))
        cluster.run("backup", "enable", Path("data-backup").resolve())
        undo_one_key(quorate, cluster)
    return restore_backup(quorate, "data") / valkey_s


def restore_etcd(quorate, keys):
    with one_node(quorate) as cluster:
        writer, address = start_etcd(cluster, "http")
        fill_etcd(address, keys // 10, 10 * VALUE_BYTES)
        run("etcdctl", "--endpoints", address, "snapshot", "save", "large.db")
        run(quorate, "import", f"etcd://{address}", "--to", cluster.nodes[0].endpoint)
        cluster.run("backup", "enable", Path("default-backup").resolve())
        writer.kill()
        start = time.monotonic()
        command_mib = run_measured("etcdctl", "snapshot", "restore", "large.db", "--data-dir=speed/etcd")
        reader, address = start_etcd(cluster, "http", "--data-dir=speed/etcd")
        until(lambda: run("etcdctl", "--endpoints", address, "get", "ready"), pause_s=0.02)
        show("etcd restores its snapshot, and starts", start, command_mib, reader.pid)
    restore_backup(quorate, "default")


def imports(quorate, keys):
    queues(quorate)
    stops(quorate, keys)


def restores(quorate, keys):
    print(f"| {keys * VALUE_BYTES / 1e9} GB, one node | seconds | command, MiB | server, MiB |\n|---|---:|---:|---:|")
    ratio = restore_redis(quorate, keys)
    restore_etcd(quorate, keys)
    print(f"\nThe restore of Redis data takes {ratio:.1f} times as long as Valkey needs for its dump.")
