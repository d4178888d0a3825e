"""Sends three times as many requests as a node can execute, over each protocol.

Requests arrive at a fixed rate, and each client gives up after a second. Checks: once the overload has lasted for a few
seconds, 70 % of the capacity is answered in time, and no health check or renewal of a lease fails.
"""
import argparse, asyncio, atexit, base64, collections, http.client, json, re, resource, struct, sys, time

import launcher, wire

LOAD = 3
SHARE_MIN = 0.7
TIMEOUT_S = 1
CAPACITY_S, WARM_UP_S, MEASURED_S = 2, 4, 4
# A transaction compares all of these keys.
KEYS = 20_000

parser = argparse.ArgumentParser("cargo xtask bench overload [--binary FILE]", description=__doc__)
parser.add_argument("program", help=argparse.SUPPRESS)
parser.add_argument("--only", default="", metavar="REGEX", help="select rows by their names")
OPTIONS = parser.parse_args()


class Pool:
    """Sends one request at a time on each connection. A client that gives up closes its connection."""

    def __init__(self, port, request, read):
        self.port, self.request, self.read, self.idle = port, request, read, []

    async def __call__(self):
        reader, writer = self.idle.pop() if self.idle else await asyncio.open_connection("127.0.0.1", self.port)
        try:
            writer.write(self.request)
            outcome = await self.read(reader)
        except BaseException:
            writer.close()
            raise
        self.idle.append((reader, writer))
        return outcome


async def read_redis(reader):
    line = await reader.readuntil(b"\r\n")
    return "answered" if line.startswith(b":") else "refused" if b"overloaded" in line else "failed"


async def read_http(reader):
    head = await reader.readuntil(b"\r\n\r\n")
    length = re.search(rb"content-length: (\d+)", head)
    body = await (reader.readexactly(int(length[1])) if length else reader.readuntil(b"\r\n0\r\n\r\n"))
    return "answered" if b" 200 " in head[:13] else "refused" if re.search(b'"overloaded"|too many requests', body) else "failed"


def over_http(port, path, document=None):
    body = "" if document is None else json.dumps(document)
    head = f"{'POST' if body else 'GET'} {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {len(body)}\r\n\r\n"
    return Pool(port, (head + body).encode(), read_http)


class Grpc:
    """Sends all calls on one connection. A client that gives up resets its stream."""

    def __init__(self, port, path, message):
        self.port, self.path, self.body = port, path, struct.pack(">?I", False, len(message)) + message
        self.stream, self.waiting, self.connected = -1, {}, None

    async def connect(self):
        reader, self.writer = await asyncio.open_connection("127.0.0.1", self.port)
        self.writer.write(wire.preface(takes_responses=True))
        self.receiving = asyncio.create_task(self.receive(reader))

    async def receive(self, reader):
        while True:
            header = await reader.readexactly(9)
            kind, flags, stream = struct.unpack(">BBI", header[3:])
            await reader.readexactly(int.from_bytes(header[:3], "big"))
            if kind == wire.SETTINGS and not flags:
                self.writer.write(wire.frame(wire.SETTINGS, 1, 0))
            elif kind == wire.DATA or kind == wire.HEADERS and flags & wire.END:
                # Only a call that has succeeded has a message.
                if (outcome := self.waiting.pop(stream, None)) and not outcome.done():
                    outcome.set_result("answered" if kind == wire.DATA else "refused")

    async def __call__(self):
        self.connected = self.connected or asyncio.create_task(self.connect())
        await self.connected
        self.stream = stream = self.stream + 2
        self.waiting[stream] = asyncio.get_running_loop().create_future()
        block = wire.header_block("POST", self.path, {"content-type": "application/grpc"})
        self.writer.write(wire.frame(wire.HEADERS, wire.END_HEADERS, stream, block) + wire.frame(wire.DATA, wire.END, stream, self.body))
        try:
            return await self.waiting[stream]
        except asyncio.CancelledError:
            self.writer.write(wire.frame(wire.RESET, 0, stream, struct.pack(">I", 8)))
            raise


def field(number, data):
    return wire.varint(number << 3 | 2) + wire.varint(len(data)) + data


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def workloads(port, redis_port):
    script = lambda loops: ["EVAL", f"for i = 1, {loops} do end return redis.call('incr', 'n')", 0]
    # Is the version of each key from `k` to `l` greater than 0?
    compare = field(1, b"\x08\x01" + field(3, b"k") + b"\x20\x00" + field(64, b"l"))
    put = field(2, field(2, field(1, b"written")))
    document = {"compare": [{"result": "GREATER", "key": encoded("k"), "range_end": encoded("l"), "version": 0}],
                "success": [{"request_put": {"key": encoded("written")}}]}
    return {
        "Redis, short scripts": Pool(redis_port, wire.command(script(10**6)), read_redis),
        "Redis, long scripts": Pool(redis_port, wire.command(script(10**7)), read_redis),
        "HTTP, long scripts": over_http(port, "/v1/keyspaces/redis/commands", script(10**7)),
        "gRPC, transactions that write": Grpc(port, "/etcdserverpb.KV/Txn", compare + put),
        "gRPC, transactions that read": Grpc(port, "/etcdserverpb.KV/Txn", compare),
        "JSON, transactions that write": over_http(port, "/v3/kv/txn", document),
    }


async def in_time(send, timeout_s=TIMEOUT_S):
    try:
        return await asyncio.wait_for(send(), timeout_s)
    except asyncio.TimeoutError:
        return "late"
    except (OSError, EOFError):
        return "failed"


async def capacity_of(send):
    """The requests per second of a few clients that wait for their responses."""
    async def client():
        count = 0
        while time.monotonic() < began + CAPACITY_S:
            count += await send() == "answered"
        return count

    # The backlog of the previous row ends first.
    await send()
    began = time.monotonic()
    return sum(await asyncio.gather(*(client() for _ in range(4)))) / (time.monotonic() - began)


async def at_rate(rate, send, timeout_s=TIMEOUT_S):
    """Returns the outcomes of the requests after the warm-up."""
    began, tasks = time.monotonic(), []
    for number in range(int(rate * (WARM_UP_S + MEASURED_S))):
        await asyncio.sleep(began + number / rate - time.monotonic())
        tasks.append(asyncio.create_task(in_time(send, timeout_s)))
    return collections.Counter((await asyncio.gather(*tasks))[int(rate * WARM_UP_S):])


async def measure(port, redis_port):
    """Returns the names of the rows that fail."""
    failed = []
    print("| requests | capacity per second | in time, of the capacity | refused | late | failed | failed probes |\n|---|" + "---:|" * 6)
    for name, send in workloads(port, redis_port).items():
        if not re.search(OPTIONS.only, name):
            continue
        capacity = await capacity_of(send)
        probes = [over_http(port, "/readyz"), over_http(port, "/v3/lease/keepalive", {"ID": 1})]
        outcomes, *probed = await asyncio.gather(at_rate(LOAD * capacity, send), *(at_rate(5, probe, 3) for probe in probes))
        share = outcomes["answered"] / MEASURED_S / max(capacity, 1)
        failed_probes = sum(sum(one.values()) - one["answered"] for one in probed)
        print(f"| {name} | {capacity:.0f} | {share:.0%} | {outcomes['refused']} | {outcomes['late']} | {outcomes['failed']} | {failed_probes} |",
              flush=True)
        if share < SHARE_MIN or outcomes["failed"] or failed_probes:
            failed.append(name)
    return failed


def fill(port):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=wire.TIMEOUT_S)
    puts = [{"request_put": {"key": encoded(f"k{number}")}} for number in range(KEYS)]
    transactions = [("kv/txn", {"success": puts[start:start + 100]}) for start in range(0, KEYS, 100)]
    for path, document in [("lease/grant", {"ID": 1, "TTL": 600}), *transactions]:
        connection.request("POST", f"/v3/{path}", json.dumps(document))
        response = connection.getresponse()
        text = response.read()
        assert response.status == 200, text


resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
cluster = launcher.Cluster(OPTIONS.program, "nodes", 1, logins=False)
atexit.register(cluster.close)
cluster.start_all()
[node] = cluster.nodes
client_port = int(node.endpoint.rsplit(":", 1)[1])
fill(client_port)
failed_rows = asyncio.run(measure(client_port, node.redis_port))
sys.exit(f"these rows fail: {'; '.join(failed_rows)}" if failed_rows else 0)
