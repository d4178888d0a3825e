"""Real nodes for trials in Python. The launcher in `testing/processes` starts them: see `mod.rs` beside this file."""

import datetime
import functools
import json
import os
import subprocess
import threading
import time
from pathlib import Path


class Launcher:
    """A process that serves requests. It ends with this script at the latest, and kills its nodes."""

    def __init__(self):
        command = [os.environ["INTEROP_PROGRAM"], "--launcher"]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.lock = threading.Lock()

    def request(self, action, **fields):
        with self.lock:
            print(json.dumps({"do": action, **fields}), file=self.process.stdin, flush=True)
            response = self.process.stdout.readline()
        if not response:
            raise RuntimeError(f"the launcher has failed at {action}: see above")
        return json.loads(response)


# A port is reserved only while its launcher runs, so this one is kept.
port_launcher = functools.cache(Launcher)


def free_port():
    """Reserves a port for another server than a node."""
    return port_launcher().request("free_port")


def moment(margin_s=0.2):
    """A time for `--at` between the writes before this call and those after it."""
    time.sleep(margin_s)
    now = datetime.datetime.now(datetime.timezone.utc)
    time.sleep(margin_s)
    return now.isoformat(timespec="milliseconds")


class Node:
    """It has the attributes `name`, `data`, `members`, `endpoint`, `peer` and `redis_port`."""

    def __init__(self, launcher, at, description):
        self.request = functools.partial(launcher.request, at=at)
        vars(self).update(description)

    def spawn(self):
        """Starts it, and does not wait."""
        self.request("spawn")

    def kill(self):
        self.request("kill")

    def send_signal(self, number):
        os.kill(self.request("pid"), number)

    def has_exited(self):
        return self.request("has_exited")

    def cpu_s(self):
        return sum(map(int, self.stat()[11:13])) / os.sysconf("SC_CLK_TCK")

    def memory_mib(self):
        return int(self.stat()[21]) * os.sysconf("SC_PAGESIZE") >> 20

    def threads(self):
        return int(self.stat()[17])

    def stat(self):
        """The fields of `/proc/PID/stat` after the name of the program."""
        return Path(f"/proc/{self.request('pid')}/stat").read_text().rsplit(")", 1)[1].split()


class Cluster:
    """Nodes with data and logs in `directory`. They are not started yet, and get the present environment.

    With `logins`, the only user is `root` with the password `pw`.
    """

    def __init__(self, program, directory, nodes=3, flags=(), config="", tls=False, logins=True):
        self.launcher = Launcher()
        options = dict(nodes=nodes, flags=list(map(str, flags)), config=config, tls=tls, logins=logins)
        prepared = self.launcher.request("prepare", program=program, dir=directory, **options)
        self.ca_file = prepared["ca_file"]
        self.nodes = [Node(self.launcher, at, description) for at, description in enumerate(prepared["nodes"])]

    def start_all(self):
        """Starts all nodes that are down, and waits until they serve clients."""
        self.launcher.request("start_all")

    def add(self):
        """Appends a node that joins through the started ones. The trial starts it, and runs `quorate member add`."""
        self.nodes.append(Node(self.launcher, len(self.nodes), self.launcher.request("add")))
        return self.nodes[-1]

    def close(self):
        """Kills all nodes."""
        self.launcher.process.communicate()
