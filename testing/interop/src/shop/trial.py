"""The example shop under faults. Its own audit judges, and must fail for a client package without the savepoint."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from contextlib import ExitStack, contextmanager
from pathlib import Path

from launcher import Cluster, free_port

PROGRAM, ROOT = sys.argv[1], Path(sys.argv[2])
SHOP = ROOT / "examples/shop"
TIMEOUT_S = 180
# The machine can be busy with other checks.
FLAGS = ["--election-timeout", "1000"]


def until(what, condition):
    deadline = time.monotonic() + TIMEOUT_S
    while not (found := condition()):
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.5)
    return found


@contextmanager
def postgres():
    port = free_port()
    script = ROOT / "testing/processes/postgres.sh"
    with subprocess.Popen(["sh", script, str(port)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout.readline().startswith("ready")
        yield f"postgres://postgres@127.0.0.1:{port}/postgres"


class Shop:
    """The shop on one cluster. Its databases outlive it."""

    def __init__(self, cluster, directory, options, package=None):
        self.directory, self.port = directory, free_port()
        self.options = ["--dir", directory, "--port", str(self.port), *options]
        self.variables = {
            **os.environ,
            "PATH": f"{Path(PROGRAM).parent}:{os.environ['PATH']}",
            "PYTHONPATH": str(package or ROOT / "clients/python"),
            "QUORATE_ENDPOINTS": ",".join(node.endpoint for node in cluster.nodes),
        }

    def __enter__(self):
        self.log = Path(f"{self.directory}-{self.port}.log")
        with self.log.open("w") as log:
            command = [sys.executable, "-B", SHOP / "shop.py", *self.options]
            self.process = subprocess.Popen(command, env=self.variables, stdout=log, stderr=log)
        until("the shop starts", lambda: "is ready" in self.log.read_text() or self.process.poll() is not None)
        assert self.process.poll() is None, self.log.read_text()
        return self

    def __exit__(self, failure, *rest):
        self.process.terminate()
        self.process.wait()
        if failure:
            print(self.log.read_text()[-4000:])

    def run(self, *command):
        return subprocess.run(command, env=self.variables, capture_output=True, text=True, timeout=2 * TIMEOUT_S)

    def quorate(self, *arguments):
        result = self.run(PROGRAM, *arguments)
        assert result.returncode == 0, result
        return result.stdout

    def script(self, *arguments):
        return self.run(sys.executable, "-B", SHOP / "shop.py", *arguments, *self.options)

    def audit(self):
        result = self.script("audit", "--wait", str(TIMEOUT_S))
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout.splitlines()[0]

    def send(self, service, number):
        os.kill(int(Path(self.directory, f"{service}.pid").read_text()), number)

    def checkout(self, order_id, cart):
        """The status, or None without a response."""
        request = urllib.request.Request(f"http://127.0.0.1:{self.port}/checkout", json.dumps(cart).encode(), {"Idempotency-Key": order_id})
        try:
            return urllib.request.urlopen(request, timeout=30).status
        except urllib.error.HTTPError as error:
            return error.code
        except OSError:
            return None

    def order(self, numbers):
        for number in numbers:
            until(f"order {number} is placed", lambda: self.checkout(f"order-{number}", cart_of(number)) == 202)


def cart_of(number):
    """Some carts have too many posters behind other items, and some cost more than any card allows."""
    extra = [{"mug": 1}, {"poster": 3}, {}, {"book": 7}][number % 4]
    return {"customer": f"c{number % 40}", "items": {"book": 1, **extra}}


def disturb(shop, cluster):
    """Kills two services and a node while orders are under way."""
    shop.order(range(0, 8))
    for first, kill in [
        (8, lambda: shop.send("inventory", signal.SIGKILL)),
        (20, lambda: shop.send("payment", signal.SIGKILL)),
        (32, cluster.nodes[0].kill),
    ]:
        timer = threading.Timer(0.1, kill)
        timer.start()
        shop.order(range(first, first + 12))
        timer.join()
    cluster.start_all()
    print("  after the kills:", shop.audit())


def restore(backup, directory):
    cluster = Cluster(PROGRAM, directory, flags=[*FLAGS, "--cluster-token", "restored"], logins=False)
    members = ",".join(f"{node.name}={node.peer}" for node in cluster.nodes)
    for node in cluster.nodes:
        place = ["--name", node.name, "--data-dir", node.data, "--cluster", members, "--cluster-token", "restored"]
        subprocess.run([PROGRAM, "backup", "restore-cluster", backup, *place], check=True, stdout=subprocess.DEVNULL)
    cluster.start_all()
    return cluster


def survive(style, database):
    options = ["--style", style, "--database", database]
    with ExitStack() as stack:
        cluster = Cluster(PROGRAM, f"{style}-cluster", flags=FLAGS, logins=False)
        stack.callback(cluster.close)
        cluster.start_all()
        shop = stack.enter_context(Shop(cluster, style, options))
        disturb(shop, cluster)

        # The backup has orders that wait for their payment. They end after it, and so do orders that it lacks.
        shop.send("payment", signal.SIGSTOP)
        shop.order(range(44, 52))
        if style == "choreography":
            until("a late event is a finding", lambda: "events-late" in shop.run(PROGRAM, "status", "--json").stdout)
        else:
            until("the sagas have started", lambda: "order-50" in shop.quorate("saga", "list", "--step", "charge"))
        shop.quorate("backup", "enable", str(Path(f"{style}-live").absolute()), "--timeout", f"{TIMEOUT_S}s")
        shop.quorate("backup", "disable", "--yes")
        shop.send("payment", signal.SIGCONT)
        shop.order(range(52, 60))
        print("  after the backup:", shop.audit())

        # These are half done when the cluster is lost.
        shop.send("payment", signal.SIGSTOP)
        shop.order(range(60, 68))

    with ExitStack() as stack:
        cluster = restore(str(Path(f"{style}-live").absolute()), f"{style}-restored")
        stack.callback(cluster.close)
        shop = stack.enter_context(Shop(cluster, style, [*options, "--retarget"]))
        assert shop.script("audit", "--wait", "0").returncode == 1, "the restore has lost nothing"

        # Clients repeat orders from before and after the backup.
        shop.order([0, 2, 44, 52, 60, 68])
        if style == "saga":
            until("the sagas are parked", lambda: "order-50" in shop.quorate("saga", "list", "--because", "restored"))
        shop.quorate("saga", "resume", "--because", "restored from a backup", "--yes")
        assert shop.script("reconcile").returncode == 0
        summary = shop.audit()
        print("  after the restore:", summary)

        confirmed, rejected, placed = map(int, re.findall(r"\d+", summary))
        assert (confirmed + rejected, placed) == (69, 0) and min(confirmed, rejected) >= 10, summary
        if style == "saga":
            until("all sagas end", lambda: "order" not in shop.quorate("saga", "list", "--status", "active"))


def refuse_and_find_the_injected_bug():
    """On SQLite: the limits of the checkout, and the audit against a `once` that keeps the changes of a refused step."""
    package = shutil.copytree(ROOT / "clients/python/quorate", "broken/quorate")
    once = Path(package, "_once.py")
    once.write_text(once.read_text().replace('"ROLLBACK TO SAVEPOINT effect"', '"SELECT 1"'))

    with ExitStack() as stack:
        cluster = Cluster(PROGRAM, "sqlite-cluster", nodes=1, flags=FLAGS, logins=False)
        stack.callback(cluster.close)
        cluster.start_all()
        shop = stack.enter_context(Shop(cluster, "sqlite", [], Path("broken").absolute()))

        shop.order([0, 0, 2])
        assert shop.checkout("order-0", cart_of(2)) == 422
        assert shop.checkout("order-x", {"customer": "ann", "items": {"book": -1}}) == 400
        hurry = {"customer": "bob", "items": {"mug": 1}}
        assert any(shop.checkout(f"order-b{number}", hurry) == 429 for number in range(200))
        print("  without a refusal behind another item:", shop.audit())

        until("the order is placed", lambda: shop.checkout("order-y", {"customer": "cy", "items": {"book": 1, "poster": 3}}) == 202)
        until("the order is rejected", lambda: "order-y is rejected" in shop.log.read_text())
        result = shop.script("audit", "--wait", "0")
        assert result.returncode == 1 and "left the stock" in result.stdout, result


def check_manual():
    """The manual shows parts of the shop. A comment before a block names its file."""
    pattern = r"<!-- from (examples/\S+) -->\n```\w+\n(.*?)```"
    quoted = [found for page in (ROOT / "docs").rglob("*.md") for found in re.findall(pattern, page.read_text(), re.S)]
    assert quoted
    for path, text in quoted:
        assert text in (ROOT / path).read_text(), f"the manual differs from {path}:\n{text}"


check_manual()
print("sqlite")
refuse_and_find_the_injected_bug()
for style in "saga", "choreography":
    print(style)
    with postgres() as database:
        survive(style, database)
