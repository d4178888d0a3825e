"""Finds the most data with which Valkey and Quorate survive a snapshot under steady overwrites.

Each server runs in a memory control group without swap, so the kernel kills it. Neither server has a limit of its own.
The data grows in steps. After each step, `valkey-cli --rdb` reads a snapshot while a client overwrites random keys.
"""

import argparse
import contextlib
import os
import random
import shutil
import socket
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

MIB = 1 << 20
# With its key, a value fits a size class of both allocators.
VALUE_BYTES = 980
PIPELINE = 200
TIMEOUT_S = 300


class Failed(Exception):
    """The server has died, or has refused something."""


@contextlib.contextmanager
def container(limit_bytes):
    """Yields the start of a command line that runs a program in a new control group."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    if "memory" in own:
        parent = Path(f"/sys/fs/cgroup/memory{own['memory']}")
        limits = {"memory.limit_in_bytes": limit_bytes, "memory.memsw.limit_in_bytes": limit_bytes}
    else:
        # In version 2, a group with processes cannot limit its children.
        parent = Path("/sys/fs/cgroup", os.path.dirname(own[""]).lstrip("/"))
        limits = {"memory.max": limit_bytes, "memory.swap.max": 0}

    group = Path(tempfile.mkdtemp(prefix="snapshot-memory-", dir=parent))
    try:
        for name, value in limits.items():
            if "sw" not in name or (group / name).exists():
                (group / name).write_text(str(value))
        yield ["sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', group]
    finally:
        # Valkey can have a child.
        while pids := (group / "cgroup.procs").read_text().split():
            subprocess.run(["kill", "-KILL", *pids], stderr=subprocess.DEVNULL)
            time.sleep(0.1)
        group.rmdir()


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


class Client:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_S)
        self.replies = self.socket.makefile("rb")

    def set(self, keys):
        """Writes values that cannot be compressed."""
        command = b"*3\r\n$3\r\nSET\r\n$12\r\nkey:%08d\r\n$%d\r\n%b\r\n"
        self.socket.sendall(b"".join(command % (key, VALUE_BYTES, random.randbytes(VALUE_BYTES)) for key in keys))
        for _ in keys:
            if (reply := self.replies.readline()) != b"+OK\r\n":
                raise Failed(reply.decode().strip() or "the server has died")


def connect(port):
    deadline = time.monotonic() + 60
    while True:
        try:
            client = Client(port)
            client.set([0])
            return client
        except (OSError, Failed):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


def snapshot(client, port, keys):
    """Overwrites keys until a snapshot has ended. Returns its seconds, and the writes per second."""
    command = [ARGUMENTS.valkey / "valkey-cli", "-p", str(port), "--rdb", "-"]
    options = {"stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE, "text": True, "timeout": TIMEOUT_S}
    began, writes = time.monotonic(), 0
    with ThreadPoolExecutor() as pool:
        saving = pool.submit(subprocess.run, command, **options)
        while not saving.done():
            client.set([random.randrange(keys) for _ in range(PIPELINE)])
            writes += PIPELINE
            time.sleep(max(0, began + writes / ARGUMENTS.rate - time.monotonic()))

    if saving.result().returncode:
        raise Failed(saving.result().stderr.strip().splitlines()[-1])
    took_s = time.monotonic() - began
    return took_s, writes / took_s


def measure(name, command, port):
    """Prints a row for each step, until the first one that fails."""
    with container(ARGUMENTS.mib * MIB) as enter, open(f"{name}.log", "w") as log:
        server = subprocess.Popen([*enter, *command], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        client, keys = connect(port), 0
        for percent in ARGUMENTS.percent:
            data_mib = ARGUMENTS.mib * percent // 100
            row = f"| {name} | {data_mib} |"
            try:
                while keys * VALUE_BYTES < data_mib * MIB:
                    client.set(range(keys, keys + PIPELINE))
                    keys += PIPELINE
                took_s, rate = snapshot(client, port, keys)
            except (OSError, Failed, subprocess.TimeoutExpired) as error:
                print(f"{row} fails: {error} | | |")
                break
            print(f"{row} survives | {took_s:.1f} | {rate:.0f} |")
    server.wait()


parser = argparse.ArgumentParser(prog="cargo xtask bench snapshot-memory", description=__doc__)
parser.add_argument("quorate", help=argparse.SUPPRESS)
parser.add_argument("valkey", type=Path, help=argparse.SUPPRESS)
parser.add_argument("--mib", type=int, default=1024, help="the size of the container")
parser.add_argument("--rate", type=int, default=20_000, help="overwrites per second")
parser.add_argument("--percent", type=int, nargs="+", default=[50, 60, 70, 75, 80, 85], help="the data of each step")
ARGUMENTS = parser.parse_args()

print("| server | MiB of values | result | seconds for the snapshot | overwrites per second |")
print("|---|---:|---|---:|---:|")

port = free_port()
flags = f"--bind 127.0.0.1 --port {port} --repl-diskless-sync-delay 0"
measure("Valkey", [ARGUMENTS.valkey / "valkey-server", *flags.split(), "--save", ""], port)

port = free_port()
flags = f"""--name n1 --data-dir data --cluster n1=127.0.0.1:{free_port()} --listen-client 127.0.0.1:{free_port()}
    --listen-redis 127.0.0.1:{port} --memory-limit {2 * ARGUMENTS.mib * MIB}"""
measure("Quorate", [ARGUMENTS.quorate, "serve", *flags.split()], port)
shutil.rmtree("data")
