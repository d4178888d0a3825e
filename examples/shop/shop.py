"""Runs a shop on a Quorate cluster. README.md beside this file explains it.

    python3 examples/shop/shop.py              start the shop; the cluster is that of `quorate up`
    python3 examples/shop/shop.py audit        compare money and stock with the orders
    python3 examples/shop/shop.py reconcile    after a restore of the cluster
"""

import argparse
import importlib
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

HERE = Path(__file__).absolute().parent
REPOSITORY = HERE.parents[1]
SERVICES = ["orders", "inventory", "payment", "mailer"]
CHECKOUTS_PER_MINUTE = 30


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("command", nargs="?", choices=["start", "audit", "reconcile"], default="start")
    add("--style", choices=["saga", "choreography"], default="saga", help="who decides the next step (default: saga)")
    add("--database", metavar="URL", default="", help="a PostgreSQL server, instead of files of SQLite")
    add("--dir", type=Path, default="shop-data", help="for those files, and the process ids (default: shop-data)")
    add("--host", default="127.0.0.1", help="the address at which the nodes reach the services (default: 127.0.0.1)")
    add("--port", type=int, default=8084, help="the port of the page (default: 8084)")
    add("--retarget", action="store_true", help="with PostgreSQL: the cluster has other addresses than at the last start")
    add("--wait", metavar="SECONDS", type=float, default=10, help="how long `audit` waits for orders under way")
    return parser.parse_args()


def find_quorate():
    built = [REPOSITORY / "target" / profile / "quorate" for profile in ("release", "debug")]
    program = shutil.which("quorate") or next((str(path) for path in built if path.exists()), None)
    return program or sys.exit("The program `quorate` is not on the PATH, and not built: run `cargo build`.")


def find_nodes():
    """The client URLs and the Redis addresses of the nodes that respond. Any of them can serve the shop."""
    import quorate
    from events import cluster

    nodes = {}
    for member in cluster.request("GET", "/v1/status")["members"]:
        os.environ["QUORATE_ENDPOINTS"] = url = member["client_urls"][0]
        with suppress(quorate.QuorateError), quorate.Client.from_env(retry_for=1) as node:
            nodes[url] = node.request("GET", "/v1/status")["redis_address"]
    if not nodes:
        sys.exit("No node responds at its client URL: compare them with `quorate member list`.")

    os.environ["QUORATE_ENDPOINTS"] = ",".join(nodes)
    return nodes


def cluster_url(scheme, addresses):
    """A URL of several nodes for `quorate service`, with the shop's login. The password stays off the command line."""
    user, _, password = os.environ.get("QUORATE_USER", "").partition(":")
    if password:
        os.environ["QUORATE_PASSWORD"] = password
    login = f"{user}:{{env:QUORATE_PASSWORD}}@" if user else ""
    has_tls = os.environ["QUORATE_ENDPOINTS"].startswith("https:")
    return f"{scheme}{'s' * has_tls}://{login}{','.join(addresses)}"


def configure(urls, style):
    """Tells the cluster what the shop needs. Doing so again changes nothing."""
    from events import cluster

    def put(path, body):
        cluster.request("PUT", path, body, is_repeatable=True)

    for name, url in urls.items():
        put(f"/v1/sagas/services/{name}", {"url": url})
    if style == "saga":
        cluster.define_saga("order", (HERE / "order.toml").read_text())
    else:
        put("/v1/sagas/choreographies/order", (HERE / "choreography.toml").read_bytes())

    limit = {"unit": "minute", "requests_per_unit": CHECKOUTS_PER_MINUTE}
    put("/v1/limits/checkout", {"descriptors": [{"key": "customer", "rate_limit": limit}]})
    put("/v1/leaderboards/bestsellers", {"merge": "sum"})


def event_commands(urls, nodes, arguments):
    """The relay moves events from the outbox into the stream, and a consumer for each receiver reads them."""
    import database
    import events

    quorate = find_quorate()
    redis = cluster_url("redis", nodes.values())
    receivers = {name: f"{url}/events" for name, url in urls.items()}
    if arguments.style == "choreography":
        http = cluster_url("http", [url.partition("://")[2] for url in nodes])
        receivers["monitor"] = f"{http}/v1/sagas/choreographies/order"

    consume = [quorate, "service", "consume", redis, "--to", redis, "--stream", events.STREAM]
    commands = {f"{name}-consumer": [*consume, "--name", f"shop-{name}", "--post", url] for name, url in receivers.items()}
    if database.SERVER:
        target = f"{redis}?max-len={events.STREAM_LEN_MAX}"
        commands["relay"] = [quorate, "service", "relay", database.url_of("orders"), "--to", target, "--stream", events.STREAM]
        if subprocess.run([*commands["relay"], "--setup", "--retarget" if arguments.retarget else "--until-empty"]).returncode:
            sys.exit("The relay cannot start. If the cluster has moved, start the shop once with --retarget.")
    return commands


def supervise(commands, sockets):
    """Runs the commands until Ctrl-C, and restarts each one that ends."""
    processes = {}
    try:
        while True:
            for name, command in commands.items():
                if name in processes and processes[name].poll() is None:
                    continue
                if name in processes:
                    print(f"{name} has ended, and starts again", flush=True)

                descriptors = [sockets[name].fileno()] if name in sockets else []
                variables = {"QUORATE_LOG": "warn", **os.environ, "SHOP_SOCKET": "".join(map(str, descriptors))}
                processes[name] = subprocess.Popen(command, env=variables, pass_fds=descriptors, start_new_session=True)
                Path(f"{name}.pid").write_text(f"{processes[name].pid}\n")
            time.sleep(1)
    except KeyboardInterrupt:
        pass
    finally:
        for process in processes.values():
            process.kill()
            process.wait()


def start(arguments):
    try:
        sockets = {name: socket.create_server((arguments.host, arguments.port if name == "orders" else 0)) for name in SERVICES}
    except OSError as error:
        earlier = f"If a shop was killed, stop the processes in {arguments.dir}/*.pid"
        sys.exit(f"Cannot use the port {arguments.port}: {error.strerror}. {earlier}. Otherwise, use --port.")
    urls = {name: f"http://{arguments.host}:{listener.getsockname()[1]}" for name, listener in sockets.items()}

    nodes = find_nodes()
    configure(urls, arguments.style)
    for name in SERVICES:
        importlib.import_module(name).set_up()
    commands = {name: [sys.executable, HERE / f"{name}.py"] for name in SERVICES}
    commands |= event_commands(urls, nodes, arguments)

    print(f"The shop is ready at {urls['orders']}/. Ctrl-C stops it.", flush=True)
    for stop in signal.SIGTERM, signal.SIGHUP:
        signal.signal(stop, signal.default_int_handler)
    supervise(commands, sockets)


def main():
    arguments = parse_arguments()
    if arguments.command != "start" and not arguments.dir.is_dir():
        sys.exit(f"{arguments.dir} does not exist: start the shop first, or use its --dir.")
    for name in "QUORATE_CACERT", "QUORATE_CERT", "QUORATE_KEY":
        if os.environ.get(name):
            os.environ[name] = os.path.abspath(os.environ[name])
    arguments.dir.mkdir(exist_ok=True)
    os.chdir(arguments.dir)

    # In a clone of the repository, the client package needs no installation.
    sys.path.append(str(REPOSITORY / "clients" / "python"))
    sys.dont_write_bytecode = True
    os.environ.update(PYTHONPATH=os.pathsep.join(sys.path), PYTHONDONTWRITEBYTECODE="1")
    os.environ.update(SHOP_DATABASE=arguments.database, SHOP_STYLE=arguments.style)

    import books
    import quorate

    try:
        if arguments.command == "start":
            start(arguments)
        elif arguments.command == "reconcile":
            books.reconcile()
        elif not books.audit(arguments.wait):
            sys.exit(1)
    except quorate.QuorateError as error:
        advice = "\nThe shop needs a cluster: start `quorate up`, or set QUORATE_ENDPOINTS."
        sys.exit(f"{error}{advice if error.status == 0 else ''}")
    except ModuleNotFoundError as error:
        sys.exit(f"{error}. PostgreSQL needs `pip install 'psycopg[binary]'`.")


if __name__ == "__main__":
    main()
