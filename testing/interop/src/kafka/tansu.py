"""`quorate service relay` and `quorate service consume` with tansu, a broker that keeps its messages in SQLite.

The arguments are the programs quorate and tansu, a directory, the URL of an empty database, and a Redis port.
Each message has a number. In the end, the consumers must have exactly what librdkafka reads from the topic.
"""

import atexit
import itertools
import json
import sqlite3
import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import launcher
import redis
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

TOPIC = "scores"
# tansu 0.6.0 stores messages in snappy, but fails when they are fetched. brokers.py covers that codec.
CODECS = ["none", "gzip", "lz4", "zstd"]
TIMEOUT_S = 180

quorate, tansu, directory, database, redis_port = sys.argv[1:]
data = redis.Redis(port=int(redis_port), decode_responses=True)
address = f"127.0.0.1:{launcher.free_port()}"
settings = {"bootstrap.servers": address, "log_level": 0}
url = f"kafka://{address}/{TOPIC}"
numbers = itertools.count()
posted = set()


class Service(BaseHTTPRequestHandler):
    def do_POST(self):
        message = json.loads(self.rfile.read(int(self.headers["content-length"])))
        if "poison" not in message:
            posted.add(message["n"])
        self.send_response(500 if "poison" in message else 204)
        self.end_headers()

    def log_message(self, *_):
        pass


def start(name, *command):
    with open(f"{directory}/{name}.log", "a") as log:
        process = subprocess.Popen(command, cwd=directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    atexit.register(process.kill)
    return process


def kill(process):
    process.kill()
    process.wait()


def until(what, is_true):
    deadline = time.monotonic() + TIMEOUT_S
    while not is_true():
        if time.monotonic() > deadline:
            raise SystemExit(f"not true: {what}. The logs are in {directory}")
        time.sleep(0.5)
    print(what, flush=True)


def start_broker():
    listener = f"tcp://{address}"
    options = ["--listener-url", listener, "--advertised-listener-url", listener, "--storage-engine", "sqlite://tansu.db"]
    process = start("tansu", tansu, "broker", *options)
    AdminClient(settings).list_topics(timeout=TIMEOUT_S)
    return process


def consume(name, *action):
    return start(name, quorate, "service", "consume", url, "--name", name, "--to", f"redis://127.0.0.1:{redis_port}", *action)


def write(count, partition, codec="none", **fields):
    producer = Producer(settings | {"compression.type": codec, "linger.ms": 100})
    for n in itertools.islice(numbers, count):
        producer.produce(TOPIC, key=f"p{n}", value=json.dumps({"n": n, "text": "a" * 100} | fields), partition=partition)
    if producer.flush(TIMEOUT_S):
        raise SystemExit("the broker does not accept messages")


def sql(text):
    return subprocess.check_output(["psql", database, "-qAtc", text], text=True).strip()


def insert(count):
    rows = ",".join(f"('player', 'p{n}', 'Scored', '{{\"n\": {n}}}')" for n in itertools.islice(numbers, count))
    sql(f"INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES {rows}")


def grow(old, new):
    """tansu has no CreatePartitions, so this adds them to its tables."""
    with sqlite3.connect(f"{directory}/tansu.db", timeout=TIMEOUT_S) as tables:
        for partition in range(old, new):
            added = tables.execute("INSERT INTO topition (topic, partition) SELECT id, ? FROM topic", [partition])
            tables.execute("INSERT INTO watermark (topition) VALUES (?)", [added.lastrowid])
        tables.execute("UPDATE topic SET partitions = ?", [new])
    tables.close()


def end(partition):
    return reader.get_watermark_offsets(TopicPartition(TOPIC, partition), timeout=TIMEOUT_S)[1]


def applied(name):
    return sorted(map(int, data.lrange(name, 0, -1)))


def relay_uses_new_partitions():
    insert(5)
    return end(3) > 0


def read(count):
    reader.assign([TopicPartition(TOPIC, partition, 0) for partition in range(4)])
    return sorted(json.loads(reader.poll(TIMEOUT_S).value())["n"] for _ in range(count))


ThreadingHTTPServer.request_queue_size = 128
service = ThreadingHTTPServer(("127.0.0.1", 0), Service)
threading.Thread(target=service.serve_forever, daemon=True).start()
broker = start_broker()
admin = AdminClient(settings)
admin.create_topics([NewTopic(TOPIC, 2, 1)])[TOPIC].result()
write(1, 0)
new_only = ["--new-only", "RPUSH", "new", "{value.n}"]
consume("all", "RPUSH", "all", "{value.n}")
consume("post", "--dead-letters", "dead", "--post", f"http://127.0.0.1:{service.server_port}/")
new = consume("new", *new_only)
sql(subprocess.check_output([quorate, "service", "relay", "--print-sql"], text=True))
start("relay", quorate, "service", "relay", database, "--to", url)
until("--new-only has begun", lambda: len(data.keys("quorate:consumer:new:*")) == 2)

for batches, codec in enumerate(CODECS, 1):
    write(100, batches % 2, codec)
    expect = list(range(100 * batches + 1))
    until(f"messages arrive with the codec {codec}", lambda: applied("all") == expect == sorted(posted.copy()))

for _ in range(2):
    insert(200)
    time.sleep(0.3)
    kill(broker)
    insert(50)
    broker = start_broker()
until("the relay continues after the broker was killed", lambda: sql("SELECT count(*) FROM outbox") == "0")

write(1, 0, poison=True)
kill(new)
grow(2, 4)
write(10, 2)
reader = Consumer(settings | {"group.id": "test", "enable.auto.commit": False})
until("the relay uses new partitions", relay_uses_new_partitions)
until("the outbox is empty", lambda: sql("SELECT count(*) FROM outbox") == "0")
consume("new", *new_only)

ends = {f"{TOPIC}/{partition}": str(end(partition)) for partition in range(4)}
topic, written = read(sum(map(int, ends.values()))), next(numbers)
until(f"the topic has all {written} messages", lambda: set(topic) == set(range(written)))
until("each message of the topic is applied once", lambda: applied("all") == topic)
until("--new-only has skipped only the first message", lambda: applied("new") == topic[1:])
until("the service has all messages but one", lambda: len(posted) == written - 1)
until("the poison message is the only dead letter", lambda: data.llen("dead") == 1 and "poison" in data.lindex("dead", 0))
offsets = lambda: {name: (data.get(f"quorate:consumer:all:{name}") or "").split("#")[0] for name in ends}
until("the saved positions are Kafka's end offsets", lambda: offsets() == ends)
reader.close()
