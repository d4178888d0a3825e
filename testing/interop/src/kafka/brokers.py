"""Three Kafka brokers in memory, with TLS and a login, for `cargo xtask compat kafka`.

librdkafka contains brokers for the tests of clients, and the package confluent-kafka contains librdkafka. They know
neither TLS nor SASL. So a proxy in front of each one does both, and forwards everything else.

The arguments are the directory with the certificates, a topic, a user and a password. The program prints the addresses
of the brokers. Then it executes the commands on standard input, and prints a line after each one:

  down N   broker N is lost, and the others lead its partitions
  up N     it is back
  write FIRST COUNT PLAYERS
           a game server writes scores with the numbers from FIRST on, in one of the formats for compressed messages
  read     prints how many messages the topic has, how many of them are different, and how many are in another partition
           than a Java client would choose

It is also a payment service for sagas, on the topics `charges` and `payments`.
"""

import asyncio
import base64
import ctypes
import glob
import hashlib
import hmac
import itertools
import json
import os
import ssl
import struct
import sys
import threading

import confluent_kafka
from confluent_kafka import Consumer, Producer, TopicPartition

BROKERS = [1, 2, 3]
PARTITIONS = 4
API_VERSIONS, SASL_HANDSHAKE, SASL_AUTHENTICATE = 18, 17, 36
UNSUPPORTED_VERSION, AUTHENTICATION_FAILED = 35, 58
MECHANISM = b"SCRAM-SHA-256"
ITERATIONS = 4096
COMPRESSIONS = itertools.cycle(["none", "gzip", "snappy", "lz4", "zstd"])

certificates, topic, user, password = sys.argv[1:]
pointer, number, text = ctypes.c_void_p, ctypes.c_int32, ctypes.c_char_p
library = ctypes.CDLL(glob.glob(os.path.dirname(confluent_kafka.__file__) + ".libs/librdkafka*")[0])


def function(name, result, *arguments):
    found = getattr(library, f"rd_kafka_{name}")
    found.restype, found.argtypes = result, arguments
    return found


client = function("new", pointer, number, pointer, pointer, ctypes.c_size_t)(0, None, None, 0)
cluster = function("mock_cluster_new", pointer, pointer, number)(client, len(BROKERS))
addresses = function("mock_cluster_bootstraps", text, pointer)(cluster).decode().split(",")
announce = function("mock_broker_set_host_port", number, pointer, number, text, number)
set_leader = function("mock_partition_set_leader", number, pointer, text, number, number)
set_state = {
    "down": function("mock_broker_set_down", number, pointer, number),
    "up": function("mock_broker_set_up", number, pointer, number),
}
java_partition = function(
    "msg_partitioner_murmur2", number, pointer, text, ctypes.c_size_t, number, pointer, pointer
)
topics = [topic.encode(), b"charges", b"payments"]
for name in topics:
    function("mock_topic_create", number, pointer, text, number, number)(cluster, name, PARTITIONS, 3)


def choose_leaders(running):
    for name, partition in itertools.product(topics, range(PARTITIONS)):
        set_leader(cluster, name, partition, running[partition % len(running)])


async def read_frame(reader):
    return await reader.readexactly(int.from_bytes(await reader.readexactly(4), "big"))


def frame(content):
    return len(content).to_bytes(4, "big") + content


def scram(first):
    """Checks a login as RFC 5802 says: gets the client's messages, and yields the server's ones."""
    bare = first.split(b",", 2)[2]
    fields = dict(field.split(b"=", 1) for field in bare.split(b","))
    salt, nonce = os.urandom(16), fields[b"r"] + base64.b64encode(os.urandom(18))
    challenge = b"r=%s,s=%s,i=%d" % (nonce, base64.b64encode(salt), ITERATIONS)
    final = yield challenge
    without_proof, proof = final.rsplit(b",p=", 1)
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, ITERATIONS)
    sign = lambda key, message: hmac.digest(key, message, "sha256")
    signed = b",".join([bare, challenge, without_proof])
    key = sign(salted, b"Client Key")
    signature = sign(hashlib.sha256(key).digest(), signed)
    expected = bytes(left ^ right for left, right in zip(key, signature))
    is_right = fields[b"n"] == user.encode() and base64.b64decode(proof) == expected
    yield b"v=" + base64.b64encode(sign(sign(salted, b"Server Key"), signed)) if is_right else None


async def log_in(reader, writer, broker):
    """Responds to a client until it has logged in."""
    login = None
    while True:
        request = await read_frame(reader)
        api, version, correlation, name_len = struct.unpack(">hh4sh", request[:10])
        body = request[10 + max(name_len, 0) :]
        is_last = False
        if api == API_VERSIONS and version == 0:
            broker[1].write(frame(request))
            response = await read_frame(broker[0])
            (count,) = struct.unpack(">i", response[6:10])
            more = struct.pack(">6h", SASL_HANDSHAKE, 1, 1, SASL_AUTHENTICATE, 0, 0)
            response = response[4:6] + struct.pack(">i", count + 2) + response[10:] + more
        elif api == API_VERSIONS:
            response = struct.pack(">hi3h", UNSUPPORTED_VERSION, 1, API_VERSIONS, 0, 0)
        elif api == SASL_HANDSHAKE:
            response = struct.pack(">hih", 0, 1, len(MECHANISM)) + MECHANISM
        elif api == SASL_AUTHENTICATE:
            is_last = login is not None
            login = login or scram(body[4:])
            answer = login.send(body[4:]) if is_last else next(login)
            error = AUTHENTICATION_FAILED if answer is None else 0
            response = struct.pack(">hh", error, -1) + frame(answer or b"")
            is_last = is_last and not error
        else:
            raise ConnectionError(f"request {api} without a login")
        writer.write(frame(correlation + response))
        await writer.drain()
        if is_last:
            return


async def forward(reader, writer):
    try:
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()
    except OSError:
        pass


async def serve(address, reader, writer):
    try:
        broker = await asyncio.open_connection(*address.split(":"))
        await log_in(reader, writer, broker)
        both = [forward(reader, broker[1]), forward(broker[0], writer)]
        _, rest = await asyncio.wait(map(asyncio.ensure_future, both), return_when=asyncio.FIRST_COMPLETED)
        for task in rest:
            task.cancel()
        broker[1].close()
    except (OSError, EOFError):
        pass
    writer.close()


async def start_proxies(ready):
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(f"{certificates}/n1/node.pem", f"{certificates}/n1/node-key.pem")
    servers = []
    for broker, address in zip(BROKERS, addresses):
        handle = lambda reader, writer, address=address: serve(address, reader, writer)
        servers.append(await asyncio.start_server(handle, "127.0.0.1", 0, ssl=tls))
        port = servers[-1].sockets[0].getsockname()[1]
        announce(cluster, broker, b"127.0.0.1", port)
        addresses[broker - 1] = f"127.0.0.1:{port}"
    ready.set()
    await asyncio.gather(*(server.serve_forever() for server in servers))


def settings():
    return {
        "bootstrap.servers": ",".join(addresses),
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": f"{certificates}/ca.pem",
        "sasl.mechanisms": MECHANISM.decode(),
        "sasl.username": user,
        "sasl.password": password,
    }


def write(first, count, players):
    own = {"enable.idempotence": True, "partitioner": "murmur2", "compression.type": next(COMPRESSIONS)}
    producer = Producer(settings() | own)
    for score in range(first, first + count):
        player = f"p{score % players}"
        value = json.dumps({"player": player, "score": score})
        producer.produce(topic, key=player, value=value, headers={"id": str(score)})
    if producer.flush(60):
        raise SystemExit("the brokers do not accept scores")


def read():
    consumer = Consumer(settings() | {"group.id": "test"})
    partitions = [TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)]
    total = sum(consumer.get_watermark_offsets(partition, timeout=30)[1] for partition in partitions)
    consumer.assign(partitions)
    count, elsewhere, ids = 0, 0, set()
    while count < total:
        message = consumer.poll(30)
        if message is None or message.error():
            raise SystemExit(f"cannot read the topic: {message and message.error()}")
        key = message.key()
        count += 1
        elsewhere += message.partition() != java_partition(None, key, len(key), PARTITIONS, None, None)
        ids.add(dict(message.headers())["id"])
    consumer.close()
    return f"{count} {len(ids)} {elsewhere}"


def pay():
    """Declines odd amounts. Each reply comes twice, after an event that answers nothing."""
    consumer, producer = Consumer(settings() | {"group.id": "pay"}), Producer(settings())
    consumer.assign([TopicPartition("charges", partition, 0) for partition in range(PARTITIONS)])
    while True:
        message = consumer.poll()
        if message.error():
            continue
        saga, headers, amount = message.key(), dict(message.headers()), json.loads(message.value())["amount"]
        event_id = saga + b"/" + headers["saga-run"] + b"/charge/action"
        assert (headers["type"], headers["saga-id"], headers["id"]) == (b"charge", saga, event_id)
        # The key names the saga, or a header does.
        key, named = (saga, {}) if amount % 4 < 2 else (b"other", {"saga-id": saga})
        for kind in ["Seen"] + 2 * ["Declined" if amount % 2 else "Paid"]:
            producer.produce("payments", key=key, value=json.dumps({kind: amount}), headers=named | {"type": kind})


choose_leaders(BROKERS)
ready = threading.Event()
threading.Thread(target=lambda: asyncio.run(start_proxies(ready)), daemon=True).start()
ready.wait()
threading.Thread(target=pay, daemon=True).start()
print(",".join(addresses), flush=True)
for line in sys.stdin:
    match line.split():
        case ["read"]:
            print(read(), flush=True)
        case ["write", *numbers]:
            write(*map(int, numbers))
            print("done", flush=True)
        case [state, broker]:
            set_state[state](cluster, int(broker))
            choose_leaders([other for other in BROKERS if state == "up" or other != int(broker)])
            print("done", flush=True)
