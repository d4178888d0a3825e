"""Runs schemathesis against a node with TLS and users, and against sidecars.

It writes its files to the current directory. No response may have status 500, or differ from the description.
"""

import argparse
import base64
import contextlib
import json
import random
import re
import shutil
import ssl
import subprocess
import sys
import time
import urllib.request
from collections import Counter
from pathlib import Path

import launcher
from openapi_spec_validator import validate

CHECKS = [
    "not_a_server_error",
    "status_code_conformance",
    "content_type_conformance",
    "response_headers_conformance",
    "response_schema_conformance",
    "unsupported_method",
]
# A command that waits gets 504, and a huge value 507. Both are described.
CONFIG = """
[checks.not_a_server_error]
expected-statuses = ["2xx", "4xx", "504", "507"]

[parameters]
# Each start of a saga would take this many seconds.
"query.wait" = 0
"""
# Random values of these would be refused before the request reaches its data.
VALID = {"header.quorate-session": "", "header.quorate-max-staleness-ms": "0"}
SERVICES = ["Sagas", "Idempotency keys", "Rate limits"]

parser = argparse.ArgumentParser(prog="cargo xtask compat openapi")
parser.add_argument("quorate")
parser.add_argument("--database", help="the URL of an empty PostgreSQL database")
parser.add_argument("--examples", type=int, default=30, help="random requests for each operation and part")
parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
parser.add_argument("--only", default="", help="run only the parts whose names contain this")
options = parser.parse_args()
stack = contextlib.ExitStack()
failed = []
# Whether each operation has ever succeeded. If not, the type of its response was not compared.
succeeded = {}


def start(log, ready, *arguments):
    process = subprocess.Popen([options.quorate, *arguments], stdout=open(log, "w"), stderr=subprocess.STDOUT)
    stack.callback(process.wait)
    stack.callback(process.kill)
    deadline = time.monotonic() + 60
    while ready not in Path(log).read_text():
        if process.poll() is not None or time.monotonic() > deadline:
            sys.exit(f"quorate {arguments[0]} does not start:\n{Path(log).read_text()}")
        time.sleep(0.1)


def call(url, body=None, headers={}, method=None):
    data = body if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, headers, method=method)
    with urllib.request.urlopen(request, timeout=30, context=ssl.create_default_context(cafile="ca.pem")) as response:
        return json.load(response)


def closed(schema):
    """Forbids fields that a type does not list, so that a response cannot have more than is described."""
    if isinstance(schema, list):
        return [closed(item) for item in schema]
    if not isinstance(schema, dict):
        return schema
    if "properties" in schema and "oneOf" in schema:
        # Each alternative also has the common fields. Closed separately, each part would forbid those of the other.
        common = schema["properties"]
        alternatives = [one | {"properties": common | one["properties"]} for one in schema["oneOf"]]
        return schema | {"oneOf": closed(alternatives)}
    strict = {"additionalProperties": False} if "properties" in schema else {}
    return strict | {name: closed(value) for name, value in schema.items()}


def attack(part, url, tags, token=None, fixed={}, without=[], phases="examples,coverage,fuzzing"):
    """Runs schemathesis for the operations with these tags. `fixed` has values of parameters.

    It leaves out the operations in `without`.
    """
    if options.only not in part:
        return
    print(f"\n=== {part}", flush=True)
    description = call(f"{url}/v1/openapi.json")
    validate(description)
    Path("openapi.json").write_text(json.dumps(closed(description)))
    values = "".join(f'"{name}" = "{value}"\n' for name, value in fixed.items())
    Path("schemathesis.toml").write_text(CONFIG + values)
    command = [Path(sys.executable).with_name("schemathesis"), "run", "openapi.json", "--url", url]
    command += ["--tls-verify", "ca.pem", "--checks", ",".join(CHECKS), "--phases", phases, "--warnings", "off"]
    command += ["--max-examples", str(options.examples), "--seed", str(options.seed), "--request-timeout", "90"]
    command += ["--suppress-health-check", "all", "--generation-database", "none", "--continue-on-failure"]
    # The stream has no end.
    command += [f"--exclude-operation-id={name}" for name in ["StreamOverview", "EnableBackup", *without]]
    command += [f"--include-tag={tag}" for tag in tags]
    command += ["--header", f"Authorization: Bearer {token}"] if token else []
    if subprocess.run([*command, "--report-har-path", "requests.har"]).returncode:
        failed.append(part)
    entries = json.loads(Path("requests.har").read_text())["log"]["entries"]
    print(f"statuses in {part}:", dict(sorted(Counter(entry["response"]["status"] for entry in entries).items())))
    answered = [entry["request"] for entry in entries if 200 <= entry["response"]["status"] < 300]
    for path, operations in description["paths"].items():
        pattern = re.escape(url) + re.sub("{[a-z]+}", "[^/?]+", path) + r"(\?.*)?"
        methods = {request["method"].lower() for request in answered if re.fullmatch(pattern, request["url"])}
        for method, operation in operations.items():
            succeeded[operation["operationId"]] = succeeded.get(operation["operationId"]) or method in methods


def prepare(url, headers={}):
    """Stores what the examples name, because random names find nothing."""
    steps = [{"name": "approve", "kind": "wait", "signal": True}]
    call(f"{url}/v1/sagas/definitions/order", {"saga": {"name": "order"}, "step": steps}, headers, "PUT")
    call(f"{url}/v1/sagas/order?id=order-7", {}, headers)
    rules = [{"key": "user", "rate_limit": {"unit": "minute", "requests_per_unit": 3}}]
    call(f"{url}/v1/limits/api", {"descriptors": rules}, headers, "PUT")


def start_node():
    """Returns the address of the node. Its authority is in `ca.pem`."""
    cluster = launcher.Cluster(options.quorate, "node", nodes=1, tls=True)
    stack.callback(cluster.close)
    cluster.start_all()
    shutil.copy(cluster.ca_file, "ca.pem")
    return cluster.nodes[0].endpoint


def main():
    password = "pw"
    address = start_node()
    url = f"https://{address}"

    def log_in(name):
        return call(f"{url}/v3/auth/authenticate", {"name": name, "password": password})["token"]

    def root():
        return {"Authorization": log_in("root")}

    call(f"{url}/v3/auth/user/add", {"name": "ann", "password": password}, root())
    call(f"{url}/v3/auth/role/add", {"name": "a"}, root())
    prefix = {"permType": "READWRITE", "key": base64.b64encode(b"a").decode(), "range_end": base64.b64encode(b"b").decode()}
    call(f"{url}/v3/auth/role/grant", {"name": "a", "perm": prefix}, root())
    call(f"{url}/v3/auth/user/grant", {"user": "ann", "role": "a"}, root())
    redis = {"level": "linearizable", "data": "redis"}
    call(f"{url}/v1/keyspaces", redis | {"name": "sharded", "shards": 4}, root())
    call(f"{url}/v1/keyspaces", redis | {"name": "causal", "level": "causal"}, root())

    attack("without a login", url, [], phases="examples")
    attack("a user with one prefix", url, [], log_in("ann"), phases="examples")
    for keyspace, fixed in {"redis": {}, "sharded": VALID, "causal": VALID}.items():
        attack(f"keyspace {keyspace}", url, ["Redis data"], log_in("root"), fixed | {"path.keyspace": keyspace})
    call(f"{url}/v1/leaderboards/weekly", {"merge": "max", "season": "week"}, root(), "PUT")
    call(f"{url}/v1/leaderboards/weekly/scores", {"ann": 5}, root())
    fixed = VALID | {"path.leaderboard": "weekly", "path.player": "ann", "query.database": "0", "query.season": "0"}
    attack("one leaderboard", url, ["Leaderboards"], log_in("root"), fixed, ["RemovePlayer", "DropLeaderboard"])
    attack("leaderboards", url, ["Leaderboards"], log_in("root"))
    prepare(url, root())
    ending = ["CancelSaga", "ChangeSagas", "SignalSaga", "MarkStepDone", "MarkStepNotDone"]
    deleting = ["DeleteDefinition", "DeleteRules"]
    fixed = {"path.id": "order-7", "path.domain": "api", "path.entries": "user=ann"}
    attack("one saga", url, ["Sagas", "Rate limits"], log_in("root"), fixed, ending + deleting)
    attack("services", url, [*SERVICES, "Cluster"], log_in("root"))
    stores = {"etcd": ["--endpoints", address, "--cacert", "ca.pem", "--user", f"root:{password}"]}
    stores |= {"PostgreSQL": ["--database-url", options.database]} if options.database else {}
    for name, store in stores.items():
        sidecar = f"127.0.0.1:{launcher.free_port()}"
        start(f"{name}.log", "are served at", "service", "sidecar", "--listen", sidecar, "--saga-hosts", "none.invalid", *store)
        prepare(f"http://{sidecar}")
        attack(f"sidecar on {name}", f"http://{sidecar}", [])
    # It comes last, because it can drop what the others need.
    attack("catalog", url, ["Keyspaces", "Backups"], log_in("root"))


with stack:
    main()
print("never succeeded:", ", ".join(name for name, has in succeeded.items() if not has))
if failed:
    sys.exit(f"failed: {', '.join(failed)}. To repeat it: cargo xtask compat openapi --seed {options.seed}")
print("All responses are as described.")
