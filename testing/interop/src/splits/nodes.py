"""A cluster on this machine, with its files in the current directory, and clients that repeat nothing."""

import contextlib
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import redis

# The system gives higher ports to outgoing connections.
PORTS = iter(range(random.randrange(10_000, 30_000), 32_000))
VALUE_BYTES = 1000
signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))


def free_port():
    for port in PORTS:
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port


def run(*command):
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=900)
    assert done.returncode == 0, f"{command}:\n{done.stdout}{done.stderr}"
    return done.stdout


def until(attempt, timeout_s=120):
    """Repeats a function while it fails."""
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            return attempt()
        except (AssertionError, OSError, redis.RedisError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.5)


class Client:
    def __init__(self, node):
        def forward(connection):
            connection.on_connect()
            # A node that redirects clients then forwards their commands. Other nodes refuse this.
            connection.send_command("ASKING")
            with contextlib.suppress(redis.ResponseError):
                connection.read_response()

        self.connection = redis.Connection("127.0.0.1", node.port, socket_timeout=20, protocol=2, redis_connect_func=forward)

    def send(self, *commands):
        """Sends a pipeline, and returns its last reply. Raises its first error."""
        try:
            self.connection.send_packed_command(self.connection.pack_commands(commands))
            return [self.connection.read_response() for _ in commands][-1]
        except redis.RedisError:
            self.connection.disconnect()
            raise


class Node:
    def __init__(self, number):
        self.name, self.port = f"n{number}", free_port()
        self.endpoint, self.peer = (f"127.0.0.1:{free_port()}" for _ in range(2))

    def get(self, path):
        return json.load(urllib.request.urlopen(f"http://{self.endpoint}{path}", timeout=20))

    def cpu_s(self):
        ticks = Path(f"/proc/{self.process.pid}/stat").read_text().split()[13:15]
        return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")


class Cluster(contextlib.ExitStack):
    """Its Redis clients get the linearizable keyspace `data`."""

    def __init__(self, quorate, *flags, name="cluster"):
        super().__init__()
        self.quorate, self.flags, self.name, self.nodes = quorate, flags, name, []
        self.push(lambda error, *_: None if error else shutil.rmtree(name))

    def start(self, settings):
        Path(f"{self.name}.toml").write_text(f'[[keyspace]]\nname = "data"\nlevel = "linearizable"\ndata = "redis"\n{settings}')
        nodes = [Node(number) for number in (1, 2, 3)]
        for node in nodes:
            self.serve(node, "--config", f"{self.name}.toml", "--cluster", ",".join(f"{of.name}={of.peer}" for of in nodes))
        until(lambda: [Client(node).send(["DBSIZE"]) for node in nodes])

    def spawn(self, name, *command):
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=open(f"{name}.log", "a"), stderr=subprocess.STDOUT)
        self.callback(lambda: (process.kill(), process.wait()))
        return process

    def serve(self, node, *flags):
        listen = ["--listen-client", node.endpoint, "--listen-redis", f"127.0.0.1:{node.port}"]
        own = ["--name", node.name, "--data", f"{self.name}/{node.name}", "--until-stdin-closes"]
        node.process = self.spawn(f"{self.name}-{node.name}", self.quorate, "serve", *own, *listen, *flags, *self.flags)
        self.nodes.append(node)

    def add(self):
        node = Node(len(self.nodes) + 1)
        until(lambda: self.run("member", "add", f"http://{node.peer}"))
        self.serve(node, "--cluster", f"{node.name}={node.peer}", "--join", self.nodes[0].peer)
        until(lambda: Client(node).send(["DBSIZE"]))

    def run(self, *command):
        return run(self.quorate, *command, "--endpoints", ",".join(node.endpoint for node in self.nodes))

    def keyspace(self):
        return next(one for one in self.nodes[0].get("/v1/health")["keyspaces"] if one["name"] == "data")

    def leader(self):
        name = self.keyspace()["shards"][0]["leader"]
        assert name, "there is no leader"
        return next(node for node in self.nodes if node.name == name)

    def fill(self, keys):
        client = Client(self.nodes[0])
        for at in range(0, len(keys), 500):
            writes = [["SET", f"fill:{key}", os.urandom(VALUE_BYTES)] for key in keys[at : at + 500]]
            until(lambda: client.send(*writes))
