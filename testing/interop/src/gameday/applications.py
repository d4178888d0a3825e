"""The applications. Each has a user, one client for each node, and an audit of what it was promised."""

import base64
import collections
import contextlib
import itertools
import json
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
from cluster import LIVE, value_of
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
    # Its own program, if it has one.
    process = None

    def __init__(self, cluster):
        self.cluster = cluster
        self.name = type(self).__name__.lower()
        # Wrong responses that its clients have seen.
        self.violations = []

    def connect(self, machine):
        return self.cluster.redis(self.user, machine, TIMEOUT_S)

    def audit(self):
        """Yields what is lost or wrong, after all clients have stopped."""
        return ()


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

    def step(self, client, node, number):
        source, target = random.sample(self.accounts, 2)
        client.pipeline().decrby(source, 5).incrby(target, 5).execute()
        self.violations.extend(self.check(client))

    def audit(self):
        return self.check(self.cluster.redis(self.user))

    def check(self, client):
        total = sum(int(balance or 0) for balance in client.mget(self.accounts))
        return [f"the accounts add up to {total}, not to 0"] if total else []


class Pages(Application):
    """Uses a cache that is full."""

    user = "pages"

    def step(self, client, node, number):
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
        options = {"ssl_ca_certs": self.cluster.ca_file, "socket_timeout": timeout_s, "socket_connect_timeout": timeout_s}
        return RedisCache(url, {"OPTIONS": options})

    def session(self, cache, key=None):
        session = SessionStore(key)
        session._cache = cache
        return session

    def step(self, cache, node, number):
        is_lasting = number % 5 == 0
        session = self.session(cache)
        session["cart"] = number
        session.set_expiry(3600 if is_lasting else 10)
        session.save()
        if is_lasting:
            self.lasting.append((session.session_key, number))

    def audit(self):
        cache = self.connect(self.cluster.serving()[0], 30)
        missing = [key for key, number in self.lasting if self.session(cache, key).get("cart") != number]
        return [f"{len(missing)} of {len(self.lasting)} sessions are missing"] if missing else []


class Settings(Application):
    """Writes etcd keys over HTTP."""

    user = "settings"

    def __init__(self, cluster):
        super().__init__(cluster)
        self.acknowledged = {}

    def connect(self, machine):
        return self.cluster.http(self.user, machine, timeout=TIMEOUT_S, retry_for=0)

    def step(self, client, node, number):
        client.request("POST", "/v3/kv/put", {"key": encoded(f"settings/{node}"), "value": encoded(str(number))})
        self.acknowledged[node] = number

    def audit(self):
        client = self.cluster.http(self.user)
        for node, number in self.acknowledged.items():
            pairs = client.request("POST", "/v3/kv/range", {"key": encoded(f"settings/{node}")}).get("kvs")
            found = int(base64.b64decode(pairs[0]["value"])) if pairs else -1
            if found < number:
                yield f"the setting of {node} is {found}, but {number} was acknowledged"


class Locks(Application):
    """A tenant's clients take one lock in turn. Its fencing tokens must be unique, and grow for each client."""

    user = "team"

    def __init__(self, cluster):
        super().__init__(cluster)
        self.tokens = collections.defaultdict(list)

    def connect(self, machine):
        return self.cluster.http(self.user, machine, timeout=TIMEOUT_S, retry_for=0)

    def step(self, client, node, number):
        newest = max((tokens[-1] for tokens in list(self.tokens.values())), default=0)
        with client.lock("report", ttl=3, timeout=TIMEOUT_S) as lock:
            if lock.token <= newest:
                self.violations.append(f"the fencing token {lock.token} follows {newest}")
            self.tokens[node] = [*self.tokens.get(node, []), lock.token]

    def audit(self):
        tokens = [token for tokens in self.tokens.values() for token in tokens]
        return ["two holders have had the same fencing token"] if len(set(tokens)) < len(tokens) else []


class Flows(Application):
    """A tenant's BullMQ with its default settings: `flows.js`. A step adds a parent job with two children."""

    user = "team"
    pause_s = 10

    def __init__(self, cluster):
        super().__init__(cluster)
        self.acknowledged = set()
        self.completed = set()
        self.responses = {}

        login = [self.user, cluster.password_of(self.user), cluster.ca_file]
        command = ["node", Path(__file__).with_name("flows.js"), *login, *(machine.host for machine in cluster.machines)]
        with (cluster.logs / "flows.log").open("w") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)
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
        job = f"{node}-{number}"
        self.process.stdin.write(json.dumps({"host": host, "job": job}) + "\n")
        self.process.stdin.flush()
        until("BullMQ has added a flow", lambda: job in self.responses, TIMEOUT_S)
        if self.responses[job]:
            raise Failed(self.responses[job])
        self.acknowledged.add(job)

    def audit(self):
        # BullMQ looks for the jobs of a lost worker every 30 seconds.
        with contextlib.suppress(Failed):
            until("all flows have ended", lambda: self.acknowledged <= self.completed)
        missing = self.acknowledged - self.completed
        return [f"{len(missing)} of {len(self.acknowledged)} flows have not ended"] if missing else []


class Shop(Application):
    """The example shop. It chooses its nodes itself, so each of its clients only places orders."""

    user = "shop"
    url = "http://10.77.0.1:8084"
    pause_s = 10

    def __init__(self, cluster):
        super().__init__(cluster)
        self.variables = {
            **os.environ,
            "QUORATE_ENDPOINTS": ",".join(f"https://{machine.host}:2379" for machine in cluster.machines),
            "QUORATE_CACERT": cluster.ca_file,
            "QUORATE_USER": f"{self.user}:{cluster.password_of(self.user)}",
        }
        options = ["--dir", LIVE / "shop", "--host", "10.77.0.1"]
        self.command = [sys.executable, "-B", ROOT / "examples/shop/shop.py", *options]
        with (cluster.logs / "shop.log").open("w") as log:
            self.process = subprocess.Popen(self.command, env=self.variables, stdout=log, stderr=log)

    def connect(self, machine):
        return self.url

    def step(self, url, node, number):
        # Some carts have a sold-out item, and some cost more than any card allows.
        extra = [{"mug": 1}, {"poster": 3}, {}, {"book": 7}][number % 4]
        cart = json.dumps({"customer": f"{node}-{number}", "items": {"book": 1, **extra}}).encode()
        request = urllib.request.Request(f"{url}/checkout", cart, {"Idempotency-Key": f"order-{node}-{number}"})
        urllib.request.urlopen(request, timeout=TIMEOUT_S).close()

    def audit(self):
        try:
            run([*self.command, "--wait", str(DEADLINE_S), "audit"], env=self.variables)
        except Failed as error:
            yield str(error)


APPLICATIONS = [Lists, Bank, Pages, Sessions, Settings, Locks, Flows, Shop]


class Client(threading.Thread):
    """Repeats the step of an application on one node."""

    def __init__(self, application, machine, is_over):
        super().__init__(daemon=True)
        self.application = application
        self.machine = machine
        self.is_over = is_over
        # When its last successful step began.
        self.succeeded_at = 0
        # Since when each step has failed although its node was in service, and the last error.
        self.failing_since = None
        self.error = None

    def run(self):
        application = self.application
        connection = None
        for number in itertools.count():
            # The first step and those after an error come soon, so that a run notices changes.
            pause_s = application.pause_s if connection else 1
            if self.is_over.wait(pause_s * random.uniform(0.5, 1.5)):
                return

            began_at = time.monotonic()
            try:
                connection = connection or application.connect(self.machine)
                application.step(connection, self.machine.name, number)
                self.succeeded_at = began_at
                self.failing_since = None
            except ERRORS as error:
                # A new connection also uses a new password.
                connection = None
                self.note(began_at, f"{type(error).__name__}: {error}")

    def note(self, began_at, error):
        self.error = error
        self.failing_since = (self.failing_since or began_at) if self.machine.is_in_service else None
        with (self.application.cluster.logs / "clients.log").open("a") as log:
            print(time.strftime("%T"), self.application.name, self.machine.name, error, file=log)


class Load:
    """All clients of all applications."""

    def __init__(self, cluster):
        self.is_over = threading.Event()
        self.applications = [kind(cluster) for kind in APPLICATIONS]
        pairs = itertools.product(self.applications, cluster.machines)
        self.clients = [Client(application, machine, self.is_over) for application, machine in pairs]

    def __enter__(self):
        for client in self.clients:
            client.start()
        return self

    def __exit__(self, *_):
        self.stop()
        for application in self.applications:
            if application.process:
                application.process.terminate()
                application.process.wait()

    def stop(self):
        self.is_over.set()
        for client in self.clients:
            client.join()

    def unserved_since(self, moment):
        return [client for client in self.clients if client.succeeded_at < moment and client.machine.should_run]
