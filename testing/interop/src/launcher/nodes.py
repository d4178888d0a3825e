"""A cluster on this machine, with its files in the current directory, and clients that repeat nothing."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import time
import urllib.request

import launcher
import redis

VALUE_BYTES = 1000
signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))


def run(*command):
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=900)
    assert done.returncode == 0, f"{command}:\n{done.stdout}{done.stderr}"
    return done.stdout


def until(attempt, timeout_s=120, pause_s=0.5):
    """Repeats a function while it fails."""
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            return attempt()
        except (AssertionError, OSError, redis.RedisError):
            if time.monotonic() > deadline:
                raise
            time.sleep(pause_s)


class Client:
    def __init__(self, node):
        def forward(connection):
            connection.on_connect()
            # A node that redirects clients then forwards their commands. Other nodes refuse this.
            connection.send_command("ASKING")
            with contextlib.suppress(redis.ResponseError):
                connection.read_response()

        self.connection = redis.Connection("127.0.0.1", node.redis_port, socket_timeout=20, protocol=2, redis_connect_func=forward)

    def send(self, *commands):
        """Sends a pipeline, and returns its last reply. Raises its first error."""
        try:
            self.connection.send_packed_command(self.connection.pack_commands(commands))
            return [self.connection.read_response() for _ in commands][-1]
        except redis.RedisError:
            self.connection.disconnect()
            raise


class Cluster(contextlib.ExitStack):
    """Its Redis clients get the linearizable keyspace `data`."""

    def __init__(self, quorate, *flags, name="cluster"):
        super().__init__()
        self.quorate, self.flags, self.name, self.nodes = quorate, flags, name, []
        self.push(lambda error, *_: None if error else shutil.rmtree(name))

    def start(self, settings, nodes=3):
        config = f'[[keyspace]]\nname = "data"\nlevel = "linearizable"\ndata = "redis"\n{settings}'
        self.launched = launcher.Cluster(self.quorate, self.name, nodes, flags=self.flags, config=config, logins=False)
        self.callback(self.launched.close)
        self.launched.start_all()
        # A trial removes the nodes that it has killed from this copy.
        self.nodes = list(self.launched.nodes)
        until(lambda: [Client(node).send(["DBSIZE"]) for node in self.nodes])

    def spawn(self, name, *command):
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=open(f"{name}.log", "a"), stderr=subprocess.STDOUT)
        self.callback(lambda: (process.kill(), process.wait()))
        return process

    def add(self):
        node = self.launched.add()
        until(lambda: self.run("member", "add", f"http://{node.peer}"))
        node.spawn()
        self.nodes.append(node)
        until(lambda: Client(node).send(["DBSIZE"]))

    def run(self, *command):
        return run(self.quorate, *command, "--endpoints", ",".join(node.endpoint for node in self.nodes))

    def keyspace(self):
        health = json.load(urllib.request.urlopen(f"http://{self.nodes[0].endpoint}/v1/health", timeout=20))
        return next(keyspace for keyspace in health["keyspaces"] if keyspace["name"] == "data")

    def leader(self):
        name = self.keyspace()["shards"][0]["leader"]
        assert name, "there is no leader"
        return next(node for node in self.nodes if node.name == name)

    def fill(self, keys):
        client = Client(self.nodes[0])
        for at in range(0, len(keys), 500):
            writes = [["SET", f"fill:{key}", os.urandom(VALUE_BYTES)] for key in keys[at : at + 500]]
            until(lambda: client.send(*writes))
