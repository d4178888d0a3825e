"""The conditions. Each one begins before its `yield`, and ends after it."""

import contextlib
import signal
import socket
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Callable

import redis
from machine import DISK_BYTES, MEMORY_BYTES, run

CONDITIONS = {}
PEERS = "ip saddr 10.77.0.11-10.77.0.16"


@dataclass
class Condition:
    apply: Callable
    # Whether the clients of the chosen node lose their claim to service.
    degrades_node: bool
    # The user whose own mistake this is. Its requests may fail, but health must then say so.
    culprit: str | None
    # How long it lasts at least.
    seconds: int


def condition(degrades_node=True, culprit=None, seconds=40):
    def add(function):
        name = function.__name__.replace("_", "-")
        CONDITIONS[name] = Condition(contextlib.contextmanager(function), degrades_node, culprit, seconds)

    return add


@contextlib.contextmanager
def repeating(action):
    """Repeats a function in the background. If it raises an error, so does the end of the block."""
    is_over = threading.Event()

    def repeat():
        while not is_over.is_set():
            action()

    with ThreadPoolExecutor(1) as pool:
        repetition = pool.submit(repeat)
        try:
            yield
        finally:
            is_over.set()
        repetition.result()


@condition(degrades_node=False, seconds=20)
def none(cluster, machine):
    yield


# Of a node.


@condition()
def killed(cluster, machine):
    machine.stop(signal.SIGKILL)
    yield
    machine.start()


@condition(seconds=300)
def away(cluster, machine):
    machine.stop()
    yield
    machine.start()


@condition()
def frozen(cluster, machine):
    machine.process.send_signal(signal.SIGSTOP)
    yield
    machine.process.send_signal(signal.SIGCONT)


@condition()
def disk_full(cluster, machine):
    # Unlike a large file, a smaller disk stays full when the node deletes something.
    run(f"mount -o remount,size=$(df --output=used -k '{machine.disk}' | tail -1 | tr -d ' ')k '{machine.disk}'")
    yield
    run(f"mount -o remount,size={DISK_BYTES} '{machine.disk}'")


@condition()
def disk_slow(cluster, machine):
    machine.set_sync_delay(0.7)
    yield
    machine.set_sync_delay(0)


@condition()
def disk_hung(cluster, machine):
    machine.set_sync_delay(3600)
    yield
    machine.set_sync_delay(0)


@condition()
def disk_empty(cluster, machine):
    machine.stop(signal.SIGKILL)
    machine.wipe_disk()
    machine.start()
    yield


@condition()
def disk_unmounted(cluster, machine):
    machine.stop()
    machine.mounted = machine.dir / "mount-point"
    machine.mounted.mkdir()
    machine.start()
    yield
    machine.stop()
    machine.mounted = machine.disk
    machine.start()


@condition()
def half_memory(cluster, machine):
    machine.stop()
    machine.memory_bytes = MEMORY_BYTES // 2
    machine.start()
    yield
    machine.stop()
    machine.memory_bytes = MEMORY_BYTES
    machine.start()


@condition()
def no_cpu(cluster, machine):
    def run_briefly():
        machine.process.send_signal(signal.SIGSTOP)
        time.sleep(0.097)
        machine.process.send_signal(signal.SIGCONT)
        time.sleep(0.003)

    with repeating(run_briefly):
        yield


@condition()
def wrong_clock(cluster, machine):
    machine.set_clock_ahead(-120)
    yield
    machine.set_clock_ahead(0)


# Of its links.


@condition()
def drops_large_packets(cluster, machine):
    for other in cluster.machines:
        other.drop_packets(f"{PEERS if other is machine else f'ip saddr {machine.host}'} meta length gt 1000")
    yield
    for other in cluster.machines:
        other.drop_packets(None)


@condition()
def one_way_partition(cluster, machine):
    machine.drop_packets(PEERS)
    yield
    machine.drop_packets(None)


# Of a client.


@condition(degrades_node=False)
def leaked_connections(cluster, machine):
    context = ssl.create_default_context(cafile=cluster.ca_file)
    with contextlib.ExitStack() as leaked:
        # A node may refuse the rest.
        with contextlib.suppress(OSError):
            for _ in range(4000):
                connection = socket.create_connection((machine.host, 6379), timeout=10)
                connection = leaked.enter_context(context.wrap_socket(connection, server_hostname=machine.host))
                connection.sendall(f"AUTH pages {cluster.password_of('pages')}\r\n".encode())
                connection.recv(100)
        yield


@condition(degrades_node=False, culprit="lists")
def stale_password(cluster, machine):
    cluster.operate("quorate user passwd lists:a-password-that-the-application-lacks")
    yield
    cluster.passwords["lists"] = "a-password-that-the-application-lacks"


@condition(degrades_node=False, culprit="lists")
def slow_script(cluster, machine):
    client = cluster.redis("lists", machine)

    def run_script():
        with contextlib.suppress(redis.RedisError):
            client.eval("for i = 1, 20000000 do end", 1, "list:slow")
        time.sleep(0.1)

    with repeating(run_script):
        yield
