"""Patroni keeps its primary in a home keyspace, while the nodes restart and the keyspace is altered and undone."""

import glob
import json
import os
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

import launcher
from imports import moment
from nodes import Cluster, until

# With Patroni's default settings, a primary that cannot renew its key steps down within this time.
TTL_S = 30


def start(cluster, directory, name):
    """Starts Patroni with a PostgreSQL server. Returns the address of its API."""
    api = f"127.0.0.1:{launcher.free_port()}"
    database = f"127.0.0.1:{launcher.free_port()}"
    settings = {
        "scope": "shop",
        "name": name,
        "restapi": {"listen": api},
        "etcd3": {"hosts": [node.endpoint for node in cluster.nodes], "username": "pg", "password": "secret"},
        "bootstrap": {"dcs": {}, "initdb": ["no-sync", {"locale": "C"}]},
        "postgresql": {
            "listen": database,
            "data_dir": f"{directory}/{name}",
            "bin_dir": max(glob.glob("/usr/lib/postgresql/*/bin"), default=""),
            "pgpass": f"{directory}/{name}.pgpass",
            "parameters": {"unix_socket_directories": directory},
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replica", "password": "secret"}},
        },
    }
    Path(f"{name}.yml").write_text(json.dumps(settings))
    # PostgreSQL refuses to run as root.
    other_user = ["unshare", "--user"] if os.geteuid() == 0 else []
    process = cluster.spawn(name, *other_user, sys.executable, "-m", "patroni", f"{name}.yml")
    # Only then does Patroni stop its server.
    cluster.callback(lambda: (process.terminate(), process.wait(60)))
    return api


def state(api, role):
    """Fails unless the server has this role. A failover or a restart changes the result."""
    found = json.load(urllib.request.urlopen(f"http://{api}/{role}", timeout=10))
    return found["timeline"], found["postmaster_start_time"]


def run(quorate):
    with tempfile.TemporaryDirectory() as directory, Cluster(quorate, name="homes") as cluster:

        def as_root(line):
            return until(lambda: cluster.run(*line.split(), "--user", "root:secret"))

        def restart_each():
            for node in cluster.nodes:
                node.kill()
                as_root("kv put restarts 1")
                cluster.launched.start_all()

        cluster.start("")
        cluster.run(*"user add root:secret --role root".split())
        cluster.run("user", "enable")
        # The home then has a lower term than the keyspace with the users.
        restart_each()
        as_root("keyspace create pg --level linearizable")
        as_root("user add pg:secret --home pg --owner")
        primary = start(cluster, directory, "first")
        before = until(lambda: state(primary, "primary"))
        as_root(f"backup enable {directory}/backup")
        # The replica has no key yet at this moment.
        early = moment()
        replica = start(cluster, directory, "second")
        cluster.run(*"kv put mistake 1 --user pg:secret".split())
        until(lambda: state(replica, "replica"))
        steps = {
            "a restart of each node": restart_each,
            "an alter": lambda: as_root("keyspace alter pg --yes --quota-bytes 100mb --level sequential"),
            "an alter and restarts": lambda: (as_root("keyspace alter pg --yes --level linearizable"), restart_each()),
            "an undo": lambda: print(as_root(f"backup restore pg --at {early} --in-place --yes")),
        }
        for name, step in steps.items():
            step()
            time.sleep(TTL_S + 5)
            assert state(primary, "primary") == before, f"the primary has changed after {name}"
            state(replica, "replica")
            print(f"Patroni has kept its primary after {name}.")
