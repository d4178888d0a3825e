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
from cluster import MEMBERS
from machine import DISK_BYTES, Failed, run
from procedures import remove_lost_member

CONDITIONS = {}
PEERS = "ip saddr 10.77.0.11-10.77.0.16"
# What a condition is about. The clients of a degraded node lose their claim to service, and no others do.
NODE, CLUSTER, CLIENT = "node", "cluster", "client"


@dataclass
class Condition:
    apply: Callable
    subject: str = NODE
    # The warning that health must show: a regular expression for the start of "kind: problem".
    finding: str | None = None
    # The user whose own mistake this is. Its requests may fail, but health must then say so.
    culprit: str | None = None
    # How long it lasts at least.
    seconds: int = 30
    # How much earlier leases may expire.
    lease_slack_s: float = 0
    # A long run has it only once, because it leaves the cluster changed.
    once: bool = False


def condition(*options, **named):
    def add(function):
        CONDITIONS[function.__name__.replace("_", "-")] = Condition(contextlib.contextmanager(function), *options, **named)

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


@condition(CLUSTER, seconds=15)
def none(cluster, machine):
    """No fault."""
    yield


# Of a node.


@condition(finding="node-down")
def killed(cluster, machine):
    """The node gets SIGKILL."""
    machine.stop(signal.SIGKILL)
    yield
    machine.start()


@condition(finding="node-down", seconds=300)
def away(cluster, machine):
    """The node is stopped for five minutes."""
    machine.stop()
    yield
    machine.start()


@condition(finding="node-down")
def frozen(cluster, machine):
    """The node gets SIGSTOP."""
    machine.process.send_signal(signal.SIGSTOP)
    yield
    machine.process.send_signal(signal.SIGCONT)


@condition(finding="disk-full: The disk of \\S+ is full|node-failed|node-down")
def disk_full(cluster, machine):
    """Its disk has no free space."""
    # Unlike a large file, a smaller disk stays full when the node deletes something.
    run(f"mount -o remount,size=$(df --output=used -k '{machine.disk}' | tail -1 | tr -d ' ')k '{machine.disk}'")
    yield
    run(f"mount -o remount,size={DISK_BYTES} '{machine.disk}'")


@condition(finding="disk-slow")
def disk_slow(cluster, machine):
    """Each sync takes 0.7 s."""
    machine.set_sync_delay(0.7)
    yield
    machine.set_sync_delay(0)


@condition(finding="disk-slow|node-failed")
def disk_hung(cluster, machine):
    """No sync ends."""
    machine.set_sync_delay(3600)
    yield
    machine.set_sync_delay(0)


@condition(finding="member-")
def disk_empty(cluster, machine):
    """The node restarts with an empty disk."""
    machine.stop(signal.SIGKILL)
    machine.wipe_disk()
    machine.start()
    yield
    remove_lost_member(cluster, machine)


@condition(finding="member-", once=True)
def disk_unmounted(cluster, machine):
    """The node starts without its volume, which then comes back."""
    machine.stop()
    machine.mounted = machine.dir / "mount-point"
    machine.mounted.mkdir()
    machine.start()
    yield
    machine.stop()
    machine.mounted = machine.disk
    machine.start()
    machine.wait_until_started()
    remove_lost_member(cluster, machine)


@condition()
def half_memory(cluster, machine):
    """The node restarts with half the memory."""
    machine.stop()
    machine.memory_bytes //= 2
    machine.knows_memory = True
    machine.start()
    yield
    machine.stop()
    machine.knows_memory = False
    machine.memory_bytes *= 2
    machine.start()


@condition()
def no_cpu(cluster, machine):
    """The node runs for 3 % of the time."""
    def run_briefly():
        machine.process.send_signal(signal.SIGSTOP)
        time.sleep(0.097)
        machine.process.send_signal(signal.SIGCONT)
        time.sleep(0.003)

    with repeating(run_briefly):
        yield


@condition(finding="clock-wrong")
def wrong_clock(cluster, machine):
    """Its clock is two minutes behind."""
    machine.set_clock_ahead(-120)
    yield
    machine.set_clock_ahead(0)


@condition(lease_slack_s=1.6, once=True)
def jumping_clock(cluster, machine):
    """Its clock jumps an hour ahead, and then two hours back."""
    machine.set_clock_ahead(3600, monotonic_s=0.8)
    time.sleep(4)
    machine.set_clock_ahead(-3600, monotonic_s=1.6)
    yield
    machine.set_clock_ahead(0, monotonic_s=1.6)


# Of its links.


@condition(finding="node-down|node-cut-off")
def drops_large_packets(cluster, machine):
    """Its links to other nodes lose all packets of more than 1,000 bytes."""
    cluster.drop_packets(lambda other: f"{PEERS if other is machine else f'ip saddr {machine.host}'} meta length gt 1000")
    yield
    cluster.drop_packets(lambda other: None)


@contextlib.contextmanager
def links_cut(cluster, is_cut):
    cluster.cut_links(is_cut)
    yield
    cluster.cut_links(lambda *_: False)


@condition(finding="node-down|node-cut-off")
def partitioned(cluster, machine):
    """The node reaches no other node."""
    machine.is_cut_off = True
    with links_cut(cluster, lambda *ends: machine in ends):
        yield


@condition(finding="node-down|node-cut-off")
def receives_nothing(cluster, machine):
    """No packet of another node reaches it."""
    machine.is_cut_off = True
    with links_cut(cluster, lambda _, receiver: receiver is machine):
        yield


@condition(finding="node-down|node-cut-off")
def sends_nothing(cluster, machine):
    """None of its packets reaches another node."""
    machine.is_cut_off = True
    with links_cut(cluster, lambda sender, _: sender is machine):
        yield


# Of the cluster. Nodes relay messages around broken links, so all clients must be served.


def position(cluster, machine, other):
    """How many places `other` comes after `machine`, in a ring of the first members."""
    return (cluster.machines.index(other) - cluster.machines.index(machine)) % MEMBERS


@condition(CLUSTER, finding="link-broken")
def broken_link(cluster, machine):
    """Two nodes do not reach each other."""
    with links_cut(cluster, lambda *ends: {position(cluster, machine, end) for end in ends} == {0, 1}):
        yield


@condition(CLUSTER, finding="link-broken")
def ring(cluster, machine):
    """Each node reaches only its two neighbors. So each one sees another majority."""
    with links_cut(cluster, lambda *ends: position(cluster, *ends) in (2, 3)):
        yield


@condition(CLUSTER, finding="link-broken")
def bridge(cluster, machine):
    """Two pairs are separated, and the fifth node reaches both."""
    sides = ["left", "left", "both", "right", "right"]
    with links_cut(cluster, lambda *ends: {sides[position(cluster, machine, end)] for end in ends} == {"left", "right"}):
        yield


@condition(CLUSTER)
def all_killed(cluster, machine):
    """All nodes get SIGKILL, and come back 15 s later, just before the procedure."""
    for each in cluster.machines:
        each.stop(signal.SIGKILL)
    time.sleep(15)
    cluster.start()
    yield


# Of a client.


@condition(CLIENT, seconds=40, culprit="pages")
def leaked_connections(cluster, machine):
    """A client opens 8,000 connections, and leaves them idle."""
    context = ssl.create_default_context(cafile=cluster.ca_file)
    with contextlib.ExitStack() as leaked:
        # A node may refuse the rest.
        with contextlib.suppress(OSError):
            for _ in range(8000):
                connection = socket.create_connection((machine.host, 6379), timeout=10)
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                connection = leaked.enter_context(context.wrap_socket(connection, server_hostname=machine.host))
                connection.sendall(f"AUTH pages {cluster.password_of('pages')}\r\n".encode())
                connection.recv(100)
        yield


@condition(CLIENT, seconds=40, culprit="lists", finding="requests-fail: .*user lists.*login", once=True)
def stale_password(cluster, machine):
    """An application keeps using its former password."""
    cluster.operate("quorate user passwd lists:a-password-that-the-application-lacks")
    yield
    cluster.passwords["lists"] = "a-password-that-the-application-lacks"


@condition(CLIENT, seconds=40, finding="requests-fail: .*quota", once=True)
def over_quota(cluster, machine):
    """A client keeps writing etcd keys that exceed the quota of their keyspace."""
    cluster.operate("quorate keyspace create small --quota-bytes 64kb")

    def write():
        with contextlib.suppress(Failed):
            cluster.operate("head -c 100000 /dev/zero | quorate kv put large --keyspace small")
        time.sleep(0.2)

    with repeating(write):
        yield
    cluster.operate("quorate keyspace delete small --keep 0s --yes")


@condition(CLIENT, seconds=40, culprit="lists", finding="requests-slow")
def slow_script(cluster, machine):
    """A client repeats a script that computes for long."""
    # "Slow" is a comparison with the past, and each node needs 20 requests of the user to know that.
    time.sleep(30)
    client = cluster.redis("lists", machine)

    def run_script():
        with contextlib.suppress(redis.RedisError):
            client.eval("for i = 1, 20000000 do end", 1, "list:slow")
        time.sleep(0.1)

    with repeating(run_script):
        yield
