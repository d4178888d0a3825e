"""Measures what each choice of consistency costs on three nodes, in one room and over three regions. It prints the table of the manual."""

import contextlib
import itertools
import os
import re
import socket
import statistics
import subprocess
import sys
import time
from pathlib import Path

QUORATE = sys.argv[1]
ROUND_TRIP = "80ms"
SECONDS = 2
# CPU time is measured under load. For a lone client, most of it would be that of waking threads.
CLIENTS = 200
KEYSPACES = [
    'level = "linearizable"',
    'level = "sequential"',
    'level = "causal"',
    'level = "causal"\nwrites = 1',
    'level = "eventual"\nwrites = 1',
]
GET, SET = b"GET key:%d\r\n", b"SET key:%d 0123456789abcdef\r\n"
# The name of the row, whether leaders have leases, the first commands of a connection, and its request.
CHOICES = [
    ("read, `linearizable`", False, ["SELECT 0"], GET),
    ("read, `linearizable` with leases", True, ["SELECT 0"], GET),
    ("read, `linearizable` with `STALENESS 1000`", False, ["STALENESS 1000"], GET),
    ("read, `sequential`", False, ["SELECT 1"], GET),
    ("read, `causal`", False, ["SELECT 2"], GET),
    ("read, `eventual`", False, ["SELECT 4"], GET),
    ("write, `linearizable` or `sequential`", False, ["SELECT 0"], SET),
    ("write, `causal`", False, ["SELECT 2"], SET),
    ("write, `causal` with `writes = 1`", False, ["SELECT 3"], SET),
    ("write, `eventual` with `writes = 1`", False, ["SELECT 4"], SET),
]


@contextlib.contextmanager
def cluster(round_trip, has_leases):
    """Yields the Redis ports and the process ids of the nodes. The first node leads."""
    name = f"{round_trip or 'room'}-{has_leases}"
    leader = lambda settings: 'leader_region = "a"' * bool(re.search("linearizable|sequential", settings))
    Path(f"{name}.toml").write_text("".join(
        f'[[keyspace]]\nname = "k{number}"\ndata = "redis"\nselect = {number}\n{settings}\n{leader(settings)}\n'
        for number, settings in enumerate(KEYSPACES)
    ))

    regions = ["--regions", "a,b,c", "--latency", round_trip] if round_trip else []
    environment = {**os.environ, **({"QUORATE_LEASE_READ_DRIFT_PPM": "1000"} if has_leases else {})}
    command = [QUORATE, "up", "--processes", "--data-dir", name, "--config", f"{name}.toml", *regions]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment) as up:
        try:
            lines = (re.search(r"Redis clients \S+:(\d+)", line) for line in up.stdout)
            ports = [int(found[1]) for found in itertools.islice(filter(None, lines), 3)]
            # Leaders move to their region meanwhile.
            time.sleep(8)
            yield leader_first(ports), [int(file.read_text()) for file in Path(name).glob("*/pid")]
        finally:
            up.terminate()


def leader_first(ports):
    def leads(port):
        with connect(port, []) as connection:
            connection.sendall(b"CLUSTER SLOTS\r\n")
            return int(re.findall(rb":(\d+)\r\n", connection.recv(4096))[2]) == port

    return sorted(ports, key=leads, reverse=True)


def connect(port, first_commands):
    connection = socket.create_connection(("127.0.0.1", port), 30)
    for command in first_commands:
        exchange([connection], command.encode() + b"\r\n")
    return connection


def exchange(connections, request):
    """Sends a request on each connection, and then reads the responses, which are short."""
    for number, connection in enumerate(connections):
        connection.sendall(request.replace(b"%d", b"%d" % number))
    for connection in connections:
        response = connection.recv(4096)
        assert response[:1] in (b"+", b"$"), response


def durations_s(connections, request):
    end = time.monotonic() + SECONDS
    while (start := time.monotonic()) < end:
        exchange(connections, request)
        yield time.monotonic() - start


def latency(port, first_commands, request):
    with connect(port, first_commands) as connection:
        ms = 1000 * statistics.median(durations_s([connection], request))
    return f"{ms:.2f}" if ms < 10 else f"{ms:.0f}"


def cpu_us(port, pids, first_commands, request):
    def used_s():
        return sum(int(file.read_text().split()[0]) for pid in pids for file in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e9

    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(connect(port, first_commands)) for _ in range(CLIENTS)]
        before_s = used_s()
        requests = CLIENTS * len(list(durations_s(connections, request)))
        return f"{1e6 * (used_s() - before_s) / requests:.0f}"


rows = {name: [] for name, *_ in CHOICES}
for round_trip in None, ROUND_TRIP:
    for has_leases in False, True:
        with cluster(round_trip, has_leases) as (ports, pids):
            for name, needs_leases, *load in CHOICES:
                if needs_leases == has_leases:
                    rows[name] += [" / ".join(latency(port, *load) for port in ports[:2]), cpu_us(ports[0], pids, *load)]

print("| request | one room: ms | CPU: µs | three regions: ms | CPU: µs |\n|---|---:|---:|---:|---:|")
for name, cells in rows.items():
    print("|", " | ".join([name, *cells]), "|")
