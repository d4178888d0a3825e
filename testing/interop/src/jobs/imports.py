"""The sources of imports, and the command that follows one."""

import signal
import tempfile
import time
from pathlib import Path

import redis
from launcher import free_port
from nodes import until


def start_etcd(cluster, scheme, *flags):
    """Returns the process, and the address for its clients."""
    address = f"127.0.0.1:{free_port()}"
    directory = cluster.enter_context(tempfile.TemporaryDirectory(dir="."))
    urls = [f"--{flag}-client-urls={scheme}://{address}" for flag in ["listen", "advertise"]]
    peers = f"--listen-peer-urls=http://127.0.0.1:{free_port()}"
    return cluster.spawn("etcd", "etcd", f"--data-dir={directory}", peers, *urls, *flags), address


def start_valkey(cluster, *flags):
    """Returns the process, its port, and a client, when it has loaded its data."""
    port = free_port()
    settings = ["--bind", "127.0.0.1", "--port", str(port), "--save", "", "--repl-diskless-sync-delay", "0"]
    process = cluster.spawn("valkey", "valkey-server", *settings, *flags)
    client = redis.Redis(port=port, retry=None, socket_timeout=120)
    until(client.dbsize, pause_s=0.02)
    return process, port, client


class Import:
    """`quorate import --follow`, which has caught up."""

    def __init__(self, cluster, *arguments):
        self.log = Path("import.log")
        self.log.write_text("")
        self.process = cluster.spawn("import", cluster.quorate, "import", *arguments, "--follow")
        until(self.check_started)
        assert self.process.poll() is None, self.log.read_text()

    def check_started(self):
        assert "caught up" in self.log.read_text() or self.process.poll() is not None

    def finish(self):
        """Returns the seconds from Ctrl-C until its success."""
        start = time.monotonic()
        self.process.send_signal(signal.SIGINT)
        assert self.process.wait(600) == 0, self.log.read_text()
        return time.monotonic() - start
