"""The applications. Each has a user, one client for each node, and an audit of what it was promised."""

import base64
import collections
import contextlib
import itertools
import json
import math
import os
import random
import subprocess
import sys
import threading
import time
import urllib.request
from pathlib import Path

import django.conf
import quorate
import redis
from cluster import LIVE, endpoints, value_of
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache.backends.redis import RedisCache
from machine import DEADLINE_S, ROOT, Failed, run, until

TIMEOUT_S = 5
ERRORS = (redis.RedisError, quorate.QuorateError, OSError, Failed)

django.conf.settings.configure(SECRET_KEY="game day")


def encoded(text):
    return base64.b64encode(text.encode()).decode()


class Application:
    """A subclass has `user`, and `step`, which raises one of `ERRORS` if it gets no service."""

    # The mean pause of each client. With less, five nodes of a debug build need more than two cores.
    pause_s = 3
    # Whether its clients need a node that reaches a majority.
    needs_majority = True

    def __init__(self, cluster):
        self.cluster = cluster
        self.name = type(self).__name__.lower()
        # Wrong responses that its clients have seen.
        self.violations = []
        # Its own programs, by the names of their logs. None of them may end.
        self.programs = {}

    def spawn(self, name, command, **options):
        with (self.cluster.logs / f"{name}.log").open("a") as log:
            options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "text": True, **options}
            self.programs[name] = subprocess.Popen(command, **options)
        return self.programs[name]

    def connect(self, machine):
        return self.cluster.redis(self.user, machine, TIMEOUT_S)

    def audit(self):
        """Yields what is lost or wrong, after all clients have stopped."""
        return ()

    def reconcile(self):
        """The steps of its manual after a restore of the cluster."""

    def suspended(self):
        """A context with the steps of its manual before and after a restore of the cluster."""
        return contextlib.nullcontext()

    def undo_prefix(self):
        """Makes a mistake, and undoes it with the recipe of its manual. The procedure of this name calls it."""

    def undo_keyspace(self):
        """The same for all of its data."""


class Lists(Application):
    """Appends to one list for each node, in a keyspace that it shares with others."""

    user = "lists"

    def __init__(self, cluster):
        super().__init__(cluster)
        self.acknowledged = collections.defaultdict(list)

    def step(self, client, node, number):
        client.rpush(f"list:{node}", number)
        self.acknowledged[node].append(number)
        if str(number).encode() not in client.lrange(f"list:{node}", -100, -1):
            self.violations.append(f"a read through {node} misses its write {number}")

    def audit(self):
        client = self.cluster.redis(self.user)
        for node, numbers in self.acknowledged.items():
            found = [int(number) for number in client.lrange(f"list:{node}", 0, -1)]
            if [number for number in found if number in numbers] != numbers or len(set(found)) < len(found):
                yield f"the list of {node} is {found}, but {numbers} were acknowledged"


class Bank(Application):
    """Moves money between accounts in different shards."""

    user = "bank"
    accounts = [f"account:{number}" for number in range(16)]

    def __init__(self, cluster):
        super().__init__(cluster)
        self.acknowledged = set()

    def step(self, client, node, number):
        # Each transfer has a counter of its own. One that has timed out can still count after later ones.
        transfer = f"{node}:{number}"
        source, target = random.sample(self.accounts, 2)
        client.pipeline().decrby(source, 5).incrby(target, 5).hincrby("transfers", transfer).execute()
        self.acknowledged.add(transfer)
        self.violations.extend(self.check(client))

    def audit(self):
        client = self.cluster.redis(self.user)
        counts = {transfer.decode(): int(count) for transfer, count in client.hgetall("transfers").items()}
        for transfer in sorted(self.acknowledged | counts.keys()):
            if counts.get(transfer) != 1:
                yield f"the transfer {transfer} has counted {counts.get(transfer, 0)} times"
        yield from self.check(client)

    def check(self, client):
        total = sum(int(balance or 0) for balance in client.mget(self.accounts))
        return [f"the accounts add up to {total}, not to 0"] if total else []


class Pages(Application):
    """Uses a cache that is full. As with PHP, each page has a connection of its own."""

    user = "pages"

    def step(self, client, node, number):
        client.connection_pool.disconnect()
        key = f"page:{random.randrange(2000)}"
        page = client.get(key)
        if page is None:
            client.set(key, value_of(key))
        elif page != value_of(key):
            self.violations.append(f"{key} has another value than the one that was written")


class Sessions(Application):
    """Django's sessions, in a causal keyspace. Most expire soon."""

    user = "sessions"

    def __init__(self, cluster):
        super().__init__(cluster)
        self.lasting = []

    def connect(self, machine, timeout_s=TIMEOUT_S):
        url = f"rediss://{self.user}:{self.cluster.password_of(self.user)}@{machine.host}"
        options = {**self.cluster.redis_tls(), "socket_timeout": timeout_s, "socket_connect_timeout": timeout_s}
        return RedisCache(url, {"OPTIONS": options})

    def session(self, cache, key=None):
        session = SessionStore(key)
        session._cache = cache
        return session

    def step(self, cache, node, number):
        is_lasting = number % 5 == 0
        session = self.session(cache)
        session["cart"] = number
        session.set_expiry(30 * 86_400 if is_lasting else 10)
        session.save()
        if is_lasting:
            self.lasting.append((session.session_key, number))

    def audit(self):
        cache = self.connect(self.cluster.serving()[0], 30)
        missing = [key for key, number in self.lasting if self.session(cache, key).get("cart") != number]
        return [f"{len(missing)} of {len(self.lasting)} sessions are missing"] if missing else []


class Carts(Application):
    """Adds to a set and a counter in a causal keyspace. All nodes must agree in the end."""

    user = "sessions"
    needs_majority = False

    def __init__(self, cluster):
        super().__init__(cluster)
        self.sent = set()
        self.acknowledged = set()

    def step(self, client, node, number):
        item = f"{node}-{number}".encode()
        self.sent.add(item)
        client.pipeline(transaction=False).sadd("cart", item).incr("visits").execute()
        self.acknowledged.add(item)

    def audit(self):
        clients = [self.cluster.redis(self.user, machine) for machine in self.cluster.serving()]

        def views():
            return {(frozenset(client.smembers("cart")), int(client.get("visits") or 0)) for client in clients}

        until("all nodes have the same cart", lambda: len(views()) == 1)
        items, visits = views().pop()
        if not self.acknowledged <= items <= self.sent:
            yield f"the cart lacks {self.acknowledged - items or 'nothing'}, and has {items - self.sent or 'nothing'} too much"
        if not len(self.acknowledged) <= visits <= len(self.sent):
            yield f"{len(self.acknowledged)} of {len(self.sent)} visits were acknowledged, but the count is {visits}"


class Tokens(Application):
    """Writes keys that expire soon. None may be read much later."""

    user = "lists"
    ttl_s = 3
    # For clocks that differ, and for a busy computer.
    slack_s = 8

    def __init__(self, cluster):
        super().__init__(cluster)
        # For each node: the keys that are not checked yet, and when each write was acknowledged.
        self.written = collections.defaultdict(collections.deque)

    def step(self, client, node, number):
        written = self.written[node]
        while written and (age_s := time.monotonic() - written[0][1]) > self.ttl_s + self.slack_s:
            if client.exists(written[0][0]):
                self.violations.append(f"a key that lives for {self.ttl_s} s is there after {age_s:.0f} s")
            written.popleft()

        key = f"list:token:{node}:{number}"
        client.set(key, 1, ex=self.ttl_s)
        written.append((key, time.monotonic()))


class Settings(Application):
    """Writes etcd keys over HTTP."""

    user = "settings"

    def __init__(self, cluster):
        super().__init__(cluster)
        self.acknowledged = set()

    def connect(self, machine):
        return self.cluster.http(self.user, machine, timeout=TIMEOUT_S, retry_for=0)

    def step(self, client, node, number):
        key = encoded(f"settings/{node}/{number}")
        client.request("POST", "/v3/kv/put", {"key": key, "value": key})
        self.acknowledged.add(key)

    def audit(self):
        prefix = {"key": encoded("settings/"), "range_end": encoded("settings0")}
        pairs = self.cluster.http(self.user).request("POST", "/v3/kv/range", prefix).get("kvs", [])
        if missing := self.acknowledged - {pair["key"] for pair in pairs if pair["value"] == pair["key"]}:
            yield f"{len(missing)} of {len(self.acknowledged)} settings are missing or wrong"


class Histories(Application):
    """A tenant's etcd clients with registers, transactions, locks, leases and watches: see `clients/`."""

    user = "team"

    def __init__(self, cluster, lease_slack_s):
        super().__init__(cluster)
        login = [self.user, cluster.password_of(self.user), cluster.ca_file]
        options = [*login, str(int(lease_slack_s * 1000)), *endpoints(cluster.machines).split(",")]
        command = [os.environ["INTEROP_PROGRAM"], "gameday", "--clients", *options]
        self.process = self.spawn("histories", command, cwd=cluster.logs, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def hurry(self):
        if self.programs:
            print(file=self.process.stdin, flush=True)

    def audit(self):
        """The first audit ends the histories."""
        if not self.programs.pop("histories", None):
            return

        results, _ = self.process.communicate()
        if self.process.wait():
            yield "its program has failed"

        for result in map(json.loads, results.splitlines()):
            yield from (f"{result['file']}: {violation}" for violation in result["violations"])
            check = "quorate analyze history {file} --model {model} --level {level} --timeout 60s --memory-limit 2G"
            try:
                run(check.format(**result), cwd=self.cluster.logs)
            except Failed as error:
                yield str(error)


class Flows(Application):
    """A tenant's BullMQ with the settings of the manual: `flows.js`. A step adds a parent job with two children."""

    user = "team"
    pause_s = 10

    def __init__(self, cluster):
        super().__init__(cluster)
        # When each flow was added.
        self.acknowledged = {}
        self.completed = set()
        self.responses = {}

        login = [self.user, cluster.password_of(self.user), cluster.ca_file]
        command = ["node", Path(__file__).with_name("flows.js"), *login, *(machine.host for machine in cluster.machines)]
        self.process = self.spawn(self.name, command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self):
        for event in map(json.loads, self.process.stdout):
            if "completed" in event:
                self.completed.add(event["completed"])
            else:
                self.responses[event["added"]] = event.get("error")

    def connect(self, machine):
        return machine.host

    def step(self, host, node, number):
        job = f"{self.user}-{node}-{number}"
        sent_at = time.monotonic()
        self.process.stdin.write(json.dumps({"host": host, "job": job}) + "\n")
        self.process.stdin.flush()
        until("BullMQ has added a flow", lambda: job in self.responses, TIMEOUT_S)
        if self.responses[job]:
            raise Failed(self.responses[job])
        self.acknowledged[job] = sent_at

    def audit(self):
        undone_from, undone_until = self.cluster.undone.get(self.user, (math.inf, math.inf))
        kept = {job for job, sent_at in self.acknowledged.items() if not undone_from - TIMEOUT_S < sent_at < undone_until}

        # BullMQ looks for the jobs of a lost worker every 30 seconds.
        with contextlib.suppress(Failed):
            until("all flows have ended", lambda: kept <= self.completed)
        if missing := kept - self.completed:
            yield f"{len(missing)} of {len(self.acknowledged)} flows have not ended: {self.state_of(min(missing))}"
        if foreign := [job for job in self.completed if not job.startswith(self.user)]:
            yield f"its worker has got {foreign[0]} from another tenant"

    def state_of(self, parent):
        """What the cluster has of a flow. It tells a lost write from a job that BullMQ has left behind."""
        client = self.cluster.redis(self.user)
        key = f"bull:work:{parent}"
        children = [*client.smembers(f"{key}:dependencies"), *client.hkeys(f"{key}:processed")]
        return {job: client.hgetall(job) for job in [key, *children]}


class Shop(Application):
    """The example shop. It chooses its nodes itself, so each of its clients only places orders."""

    user = "shop"
    url = "http://10.77.0.1:8084"
    pause_s = 10

    def __init__(self, cluster):
        super().__init__(cluster)
        self.variables = {
            **os.environ,
            "QUORATE_ENDPOINTS": endpoints(cluster.machines),
            "QUORATE_CACERT": cluster.ca_file,
            "QUORATE_USER": f"{self.user}:{cluster.password_of(self.user)}",
        }
        self.starts = 0
        options = ["--dir", LIVE / "shop", "--host", "10.77.0.1"]
        self.command = [sys.executable, "-B", ROOT / "examples/shop/shop.py", *options]
        self.start()

    def start(self):
        """It ends if a request of its setup times out. A service manager would start it again."""
        log = self.cluster.logs / "shop.log"

        def is_ready():
            if "shop" not in self.programs or self.programs["shop"].poll() is not None:
                self.spawn("shop", self.command, env=self.variables)
            return log.read_text().count("The shop is ready") >= self.starts

        self.starts += 1
        until("the shop has started", is_ready)

    def connect(self, machine):
        return self.url

    def step(self, url, node, number):
        # Some carts have a sold-out item, and some cost more than any card allows.
        extra = [{"mug": 1}, {"poster": 3}, {}, {"book": 7}][number % 4]
        cart = json.dumps({"customer": f"{node}-{number}", "items": {"book": 1, **extra}}).encode()
        request = urllib.request.Request(f"{url}/checkout", cart, {"Idempotency-Key": f"order-{node}-{number}"})
        urllib.request.urlopen(request, timeout=TIMEOUT_S).close()

    def reconcile(self):
        self.programs["shop"].terminate()
        self.programs["shop"].wait()
        self.start()

        self.cluster.operate("quorate saga resume --because 'restored from a backup' --yes")
        run([*self.command, "reconcile"], env=self.variables)

    def audit(self):
        try:
            run([*self.command, "--wait", str(DEADLINE_S), "audit"], env=self.variables)
        except Failed as error:
            yield str(error)


APPLICATIONS = [Lists, Bank, Pages, Sessions, Carts, Tokens, Settings, Flows, Shop]


class Client(threading.Thread):
    """Repeats the step of an application on one node."""

    def __init__(self, application, machine, is_over):
        super().__init__(daemon=True)
        self.application = application
        self.machine = machine
        self.is_over = is_over
        # When its last successful step began.
        self.succeeded_at = 0
        # Since when each step has failed, since when it could also expect service, and the last error.
        self.failing_since = None
        self.wronged_since = None
        self.error = None
        # For each step that could expect service: when it began, and its error if it has one.
        self.outcomes = []
        # Ends its pause.
        self.is_due = threading.Event()
        # It is held during a step.
        self.turn = threading.Lock()

    def expects_service(self):
        return self.machine.is_in_service or self.machine.is_cut_off and not self.application.needs_majority

    def run(self):
        connection = None
        password = None
        for number in itertools.count():
            # The first step and those after an error come soon, so that a run notices changes.
            pause_s = self.application.pause_s if connection else 1
            self.is_due.wait(pause_s * random.uniform(0.5, 1.5))
            self.is_due.clear()
            if self.is_over.is_set():
                return

            # An application that is deployed with a new password connects again.
            deployed = self.application.cluster.passwords.get(self.application.user)
            if deployed != password:
                connection, password = None, deployed

            with self.turn:
                connection = self.step(connection, number)

    def step(self, connection, number):
        """Returns the connection for the next step."""
        began_at = time.monotonic()
        try:
            connection = connection or self.application.connect(self.machine)
            self.application.step(connection, self.machine.name, number)
        except ERRORS as error:
            self.note(began_at, f"{type(error).__name__}: {error}")
            return None
        # Otherwise, this thread would end, and its application would be checked no more.
        except Exception as error:
            self.application.violations.append(f"a step cannot use its response: {error!r}")
            return None

        self.succeeded_at = began_at
        self.outcomes.append((began_at, None))
        self.failing_since = self.wronged_since = None
        return connection

    def note(self, began_at, error):
        self.error = error
        self.failing_since = self.failing_since or began_at
        self.wronged_since = (self.wronged_since or began_at) if self.expects_service() else None
        if self.wronged_since:
            self.outcomes.append((began_at, error))
        with (self.application.cluster.logs / "clients.log").open("a") as log:
            print(time.strftime("%T"), self.application.name, self.machine.name, error, file=log)


class Load:
    """All clients of all applications."""

    def __init__(self, cluster, kinds, lease_slack_s):
        self.is_over = threading.Event()
        self.is_paused = False
        self.applications = [kind(cluster) for kind in kinds]
        pairs = itertools.product(self.applications, cluster.machines)
        self.clients = [Client(application, machine, self.is_over) for application, machine in pairs]

        self.histories = Histories(cluster, lease_slack_s)
        self.applications.append(self.histories)

    def __enter__(self):
        for client in self.clients:
            client.start()
        return self

    def __exit__(self, *_):
        self.stop()
        for program in self.programs().values():
            program.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                program.wait(30)
            program.kill()

    def programs(self):
        return {name: program for application in self.applications for name, program in application.programs.items()}

    def stop(self):
        self.is_over.set()
        self.wake()
        for client in self.clients:
            client.join()

    def audit(self):
        """Adds to the violations of the applications. No client may run meanwhile."""
        for application in self.applications:
            application.violations.extend(application.audit())

    @contextlib.contextmanager
    def paused(self):
        """For a time without a cluster. The audits come first, so that all work of the applications has ended."""
        with self.without(*self.applications), contextlib.ExitStack() as stack:
            self.is_paused = True
            stack.callback(setattr, self, "is_paused", False)

            self.audit()
            for application in self.applications:
                stack.enter_context(application.suspended())
            yield

    @contextlib.contextmanager
    def without(self, *applications):
        """The clients of these applications take no step meanwhile."""
        with contextlib.ExitStack() as turns:
            for client in self.clients:
                if client.application in applications:
                    turns.enter_context(client.turn)
                    client.failing_since = client.wronged_since = None
            yield

    def wake(self):
        for client in self.clients:
            client.is_due.set()

    def unserved_since(self, moment):
        return [client for client in self.clients if client.succeeded_at < moment and client.machine.should_run]
