"""The procedures, with the commands of the manual. Each one checks its result, and raises `Failed` if it cannot end."""

import contextlib
import datetime
import itertools
import json
import ssl
import threading
import time
from dataclasses import dataclass
from typing import Callable

import quorate
import redis
from cluster import LIVE, MEMBERS, value_of
from launcher import moment
from machine import Failed, Machine, unit_command, until

PROCEDURES = {}
# The commands that tell an operator not to begin.
NOT_HEALTHY = r"^`quorate status( --check)?` (fails|shows a node that is restarting)"
NO_ROOM = r"has room for"
# Held while the operator's settings are missing. No other command can run then.
EDITING = threading.Lock()


@dataclass
class Procedure:
    apply: Callable
    # The refusal that is right while a node is degraded, and the one that is right even without a condition.
    refusal_if_degraded: str | None = None
    refusal: str | None = None
    # The errors that applications must expect meanwhile, and the kinds of warnings that are true.
    errors: str | None = None
    warnings: str | None = None
    # It would end the condition of a node, so it is not combined with those.
    replaces_all_nodes: bool = False
    # A long run has it only once, because it leaves the cluster changed.
    once: bool = False


class Lost(Exception):
    """A procedure has reported success, but the data is wrong."""


def procedure(**options):
    def add(function):
        PROCEDURES[function.__name__.replace("_", "-")] = Procedure(function, **options)

    return add


def expect_values(client, keys):
    wrong = [key for key in keys if client.get(key) != value_of(key)]
    if wrong:
        raise Lost(f"{len(wrong)} of {len(keys)} keys are missing or wrong, such as {wrong[0]}")


def init(cluster, machines, *options):
    lists = "quorate-cluster/client.env quorate-cluster/*/client.env quorate-cluster/monitoring/prometheus.yml"
    hosts = [machine.host for machine in machines]
    with EDITING:
        cluster.operate(f"rm {lists} && quorate init {' '.join([*hosts, *options])}")


def served_certificate(cluster, machine):
    """In the format PEM."""
    connection = cluster.redis("root", machine).connection_pool.get_connection()
    return ssl.DER_cert_to_PEM_cert(connection._sock.getpeercert(binary_form=True))


def remove_lost_member(cluster, machine):
    """Its disk may have had the only copy of a causal write, so the manual leaves this to the operator."""

    def is_removed():
        members = json.loads(cluster.operate("quorate member list --json"))["members"]
        lost = [member["name"] for member in members if member["name"].startswith(f"{machine.name}-lost-")]
        for name in lost:
            # This is refused until the shards have moved.
            with contextlib.suppress(Failed):
                cluster.operate(f"quorate member remove {name} --accept-lost-data --yes")
        return not lost

    until(f"the former member of {machine.name} is removed", is_removed)


def check_status(cluster):
    """The manual demands no problem, and no node that is restarting. The latter is only a note.

    On a busy computer, one slow response can fail the check. An operator would repeat it.
    """

    def check():
        if "#node-restarting" in cluster.operate("quorate status --check"):
            raise Failed("`quorate status --check` shows a node that is restarting")

    for _ in range(3):
        with contextlib.suppress(Failed):
            return check()
        time.sleep(3)
    return check()


def wait_until_placed(cluster):
    """Each shard of the bank has a leader, and three replicas. Each node in service has some."""

    def copies(shard):
        """The id of a replaced disk stays listed without a vote, until an operator gives it up."""
        return sum("-lost-" not in name for name in shard["replicas"])

    def is_placed():
        shards = cluster.keyspace("bank")["shards"]
        holders = {name for shard in shards for name in shard["replicas"]}
        is_whole = all(shard["leader"] and copies(shard) == 3 and not shard["moving_to"] for shard in shards)
        return is_whole and {machine.name for machine in cluster.serving()} <= holders

    until("the shards have moved", is_placed)


def wait_until_backed_up(cluster, at):
    def has_it():
        keyspaces = json.loads(cluster.operate("quorate backup status --json"))["keyspaces"]
        with_log = [keyspace for keyspace in keyspaces if keyspace["name"] != "sessions"]
        ends_ms = [max((window["until_unix_ms"] for window in each["windows"]), default=0) for each in with_log]
        return min(ends_ms) > datetime.datetime.fromisoformat(at).timestamp() * 1000

    until("the backup has the moment", has_it)


def undo(cluster, keyspace, user, keys, selection):
    """Deletes keys by mistake, and goes back to the moment before."""
    client = cluster.redis(user)
    client.mset({key: value_of(key) for key in keys})
    at = moment(margin_s=1)
    client.delete(*keys)

    cluster.operate(f"quorate backup restore {keyspace} --at {at} --in-place {selection} --yes")
    expect_values(client, keys)


@procedure()
def nothing(cluster):
    """No procedure."""


@procedure()
def nightly_snapshot(cluster):
    """Runs the backup service that `quorate init` writes."""
    machine = cluster.serving()[0]
    save = unit_command(cluster.files / "backup/quorate-backup.service", "ExecStart")
    machine.ssh(f"set -a; . /etc/quorate/client.env; {save}")

    # A `*` fits only one directory, because the earlier ones are gone.
    machine.ssh("quorate snapshot status /var/backups/quorate/*/default.db")
    machine.ssh("find /var/backups/quorate/*/bank.rdb -size +100M | grep rdb; rm -r /var/backups/quorate/*")


@procedure(refusal_if_degraded=NOT_HEALTHY)
def rolling_restart(cluster):
    """Restarts each node in turn."""
    check_status(cluster)
    # A restart of the degraded node would end its condition.
    for machine in cluster.serving():
        cluster.operate(f"quorate status --may-stop {machine.name}")
        machine.stop()
        machine.start()
        machine.wait_until_ready()


@procedure(refusal_if_degraded=NOT_HEALTHY, warnings="member-|node-rebuilt")
def replace_disks(cluster):
    """Gives each node an empty disk in turn."""
    check_status(cluster)
    for machine in cluster.serving():
        cluster.operate(f"quorate status --may-stop {machine.name}")
        machine.stop()
        machine.wipe_disk()
        machine.start()
        machine.wait_until_started()
        remove_lost_member(cluster, machine)


@procedure(refusal_if_degraded=r"does not respond|is down|quorum", warnings="member-", once=True)
def add_and_remove(cluster):
    """Adds a sixth node, and removes it."""
    new = Machine(MEMBERS + 1, LIVE, cluster.logs)
    cluster.add(new)
    init(cluster, cluster.machines)
    cluster.operate(f"quorate member add http://{new.host}:2380")
    cluster.install_files(new)
    new.start()
    new.wait_until_ready()
    wait_until_placed(cluster)

    new.is_in_service = False
    new.may_exit = True
    cluster.operate(f"quorate member remove {new.name} --yes")
    until(f"{new.name} has stopped", lambda: new.process.poll() == 0)
    new.stop()
    wait_until_placed(cluster)


@procedure()
def undo_key(cluster):
    """Brings one deleted key back."""
    undo(cluster, "redis", "root", ["order:1"], "--prefix order:1 --missing")


@procedure()
def undo_prefix(cluster):
    """Brings the keys with one prefix back."""
    undo(cluster, "bank", "bank", [f"order:{number}" for number in range(100)], "--prefix order:")

    for application in cluster.load.applications:
        application.undo_prefix()


@procedure(once=True)
def undo_keyspace(cluster):
    """Takes a keyspace of Redis data back, and one of etcd keys."""
    began_at = time.monotonic()
    try:
        undo(cluster, "team-jobs", "team", [f"order:{number}" for number in range(100)], "")
    finally:
        cluster.undone["team"] = began_at, time.monotonic()

    # In the long form, Patroni must keep its primary.
    at = moment(margin_s=1)
    cluster.operate("quorate kv put mistake 1 --keyspace patroni")
    cluster.operate(f"quorate backup restore patroni --at {at} --in-place --yes")
    if "mistake" in cluster.operate("quorate kv get m --prefix --keyspace patroni"):
        raise Lost("an etcd key from after the moment is still there")

    for application in cluster.load.applications:
        application.undo_keyspace()


@procedure(replaces_all_nodes=True, once=True)
def restore_cluster(cluster):
    """All data is deleted by mistake. New disks get the moment before."""
    with cluster.load.paused():
        # A causal keyspace has only snapshots, once an hour. This takes one now.
        cluster.operate(f"quorate backup enable '{LIVE}/backup' --timeout 60s")
        at = moment(margin_s=1)
        for user in "root", "bank", "sessions":
            cluster.redis(user).flushall()
        wait_until_backed_up(cluster, at)
        cluster.stop()

        members = ",".join(f"{machine.name}={machine.host}:2380" for machine in cluster.machines)
        for machine in cluster.machines:
            machine.wipe_disk()
            place = f"--name {machine.name} --data-dir /var/lib/quorate --cluster {members} --cluster-token restored"
            machine.ssh(f"quorate backup restore-cluster '{LIVE}/backup' --at {at} {place}")
            machine.ssh("""sed -i 's/^cluster-token = .*/cluster-token = "restored"/' /etc/quorate/quorate.toml""")

        cluster.start()
        for application in cluster.load.applications:
            application.reconcile()
        cluster.operate(f"quorate backup enable '{LIVE}/second-backup' --timeout 60s")


@procedure(refusal_if_degraded=r"does not respond|is down", once=True)
def split(cluster):
    """Doubles the shards of the bank."""
    cluster.operate("quorate keyspace split bank --shards 6 --yes --timeout 120s")
    until("the keyspace has 6 shards", lambda: len(cluster.keyspace("bank")["shards"]) == 6)


@procedure(refusal_if_degraded=r"does not respond|is down|must respond", refusal=NO_ROOM, once=True)
def convert(cluster):
    """Changes the consistency levels of two keyspaces."""
    cluster.operate("quorate keyspace alter sessions --level linearizable --unset writes --unset local_conditions --yes")
    for level in "sequential", "linearizable":
        cluster.operate(f"quorate keyspace alter patroni --level {level} --yes")


@procedure(refusal=NO_ROOM)
def import_dump(cluster):
    """Saves the cache as a file, and imports that into a new keyspace."""
    # The name of a deleted keyspace is free only when all nodes have confirmed that.
    name = f"imported-{time.monotonic():.0f}"
    cluster.operate(f"""
        quorate snapshot save {name}.rdb --keyspace pages
        quorate keyspace create {name} --data redis
        quorate import {name}.rdb --keyspace {name}
    """)

    client = cluster.redis("root")
    client.execute_command("KEYSPACE", name)
    keys = [key.decode() for key in client.keys("*") if key != b"bulk:count"]
    if len(keys) < 100:
        raise Lost(f"the copy of the full cache has only {len(keys)} keys")
    expect_values(client, keys[:100])
    cluster.operate(f"quorate keyspace delete {name} --keep 0s --yes")


@procedure(once=True)
def rotate_password(cluster):
    """Adds a password, gives it to the application, and removes the old one once no node sees it in use."""

    def is_old_one_unused():
        try:
            statuses = [cluster.get("/v1/status", machine) for machine in cluster.serving()]
        except (quorate.QuorateError, OSError):
            return False
        rotations = [rotation for status in statuses for rotation in status["password_rotations"]]
        return all(rotation["old_idle_ms"] is None or rotation["old_idle_ms"] > 10_000 for rotation in rotations)

    cluster.operate("quorate user passwd settings:the-next-password --add")
    # A deployment takes a while. Meanwhile, a slow node learns of the password.
    time.sleep(15)
    cluster.passwords["settings"] = "the-next-password"
    until("no client uses the old password", is_old_one_unused)
    cluster.operate("quorate user passwd settings --remove-old")


@procedure()
def renew_certificates(cluster):
    """Gives all nodes new certificates while they run."""
    init(cluster, cluster.machines, "--renew")
    for machine in cluster.machines:
        cluster.install_files(machine)

    for machine in cluster.serving():
        until(f"{machine.name} has its new certificate", lambda: served_certificate(cluster, machine) in (machine.etc / "node.pem").read_text())


@procedure(errors=r"OutOfMemory|OOM", warnings="memory-|requests-fail")
def grow_and_delete(cluster):
    """Writes through all nodes, also those without a replica, until that is refused. Then it deletes the data."""
    clients = itertools.cycle([cluster.redis("bank", machine) for machine in cluster.serving()])
    batches = []
    try:
        # More than any node can hold.
        for first in range(0, 50_000, 20):
            batches.append([f"more:{number}" for number in range(first, first + 20)])
            pipeline = next(clients).pipeline(transaction=False)
            for key in batches[-1]:
                pipeline.set(key, value_of(key))
            pipeline.execute()
        raise Failed("the cluster refuses no write")
    except redis.OutOfMemoryError:
        pass
    finally:
        for batch in batches:
            next(clients).delete(*batch)
