"""Measures what each choice of consistency costs on three nodes, in one room and over three regions. It prints the table of the manual."""

import asyncio
import contextlib
import functools
import socket
import statistics
import subprocess
import sys
import threading
import time
from pathlib import Path

from launcher import free_port

QUORATE = sys.argv[1]
ROUND_TRIP_S = 0.080
SECONDS = 1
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


async def forward(reader, writer):
    """Passes bytes on, half a round trip later."""
    later = functools.partial(asyncio.get_running_loop().call_later, ROUND_TRIP_S / 2)
    with contextlib.suppress(OSError):
        while data := await reader.read(1 << 16):
            later(lambda data=data: writer.is_closing() or writer.write(data))
    later(writer.close)


def distant(port):
    """Returns a port that leads to this one, as if from another region."""
    async def relay(reader, writer):
        try:
            from_node, to_node = await asyncio.open_connection("127.0.0.1", port)
        except OSError:
            return writer.close()
        await asyncio.gather(forward(reader, to_node), forward(from_node, writer))

    own = free_port()
    threading.Thread(target=asyncio.run, args=[serve(relay, own)], daemon=True).start()
    return own


async def serve(relay, port):
    await (await asyncio.start_server(relay, "127.0.0.1", port)).serve_forever()


@contextlib.contextmanager
def cluster(has_regions, has_leases):
    """Yields the Redis ports and the process ids of the nodes. The first port is that of the leader."""
    directory = Path(f"regions-{has_regions}-leases-{has_leases}")
    directory.mkdir()
    (directory / "keyspaces.toml").write_text("".join(
        f'[[keyspace]]\nname = "k{number}"\ndata = "redis"\nselect = {number}\n{settings}\n'
        for number, settings in enumerate(KEYSPACES)
    ))

    ports = {name: (free_port(), free_port()) for name in "abc"}
    members = ",".join(f"{name}=127.0.0.1:{distant(peer) if has_regions else peer}" for name, (peer, _) in ports.items())
    with contextlib.ExitStack() as stack:
        pids = []
        for name, (peer, redis) in ports.items():
            line = (
                f"serve --name {name} --data-dir {name} --config keyspaces.toml --cluster {members} --election-timeout 1s"
                f" --listen-peer 127.0.0.1:{peer} --listen-redis 127.0.0.1:{redis} --listen-client 127.0.0.1:{free_port()}"
                + " --lease-read-drift-ppm 1000" * has_leases
            )
            log = stack.enter_context((directory / f"{name}.log").open("w"))
            node = stack.enter_context(subprocess.Popen([QUORATE, *line.split()], cwd=directory, stdout=log, stderr=log))
            stack.callback(node.kill)
            pids.append(node.pid)

        # All keyspaces elect their leaders meanwhile.
        time.sleep(8)
        yield leader_first([redis for _, redis in ports.values()]), pids


def leader_first(ports):
    def leads(port):
        with connect(port, []) as connection:
            connection.sendall(b"ROLE\r\n")
            return b"master" in connection.recv(4096)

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
for has_regions in False, True:
    for has_leases in False, True:
        with cluster(has_regions, has_leases) as (ports, pids):
            for name, needs_leases, *load in CHOICES:
                if needs_leases == has_leases:
                    rows[name] += [" / ".join(latency(port, *load) for port in ports[:2]), cpu_us(ports[0], pids, *load)]

print("| request | one room: ms | CPU: µs | three regions: ms | CPU: µs |\n|---|---:|---:|---:|---:|")
for name, cells in rows.items():
    print("|", " | ".join([name, *cells]), "|")
