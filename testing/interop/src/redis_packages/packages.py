"""Each function lets a library do its main job: once in peace, and once while the leader is killed.

Arguments: the ports of the nodes for Redis clients. If names of functions follow, only these run, and only in peace.
`--shards` says that the keyspace has shards, so that there are several leaders.
"""

import logging
import os
import signal
import sys
import threading
import time

import redis

# Libraries report each lost connection.
logging.disable(logging.CRITICAL)
PORTS = [int(port) for port in sys.argv[1:] if port.isdigit()]
NAMES = [name for name in sys.argv[1:] if name.isidentifier()]
HAS_SHARDS = "--shards" in sys.argv
URL = f"redis://127.0.0.1:{PORTS[0]}/0"


def client(node):
    return redis.Redis(port=PORTS[node % len(PORTS)])


def kill_leader():
    """Kills the process of the last node that leads, which is restarted after a few seconds."""
    for node in reversed(range(len(PORTS))):
        if client(node).role()[0] == b"master":
            os.kill(client(node).info("server")["process_id"], signal.SIGKILL)
            return
    raise AssertionError("there is no leader")


def follower():
    """The port of a node that `kill_leader` spares."""
    return PORTS[0] if HAS_SHARDS or client(0).role()[0] != b"master" else PORTS[1]


def redis_py():
    lock, other = client(0).lock("lock", timeout=10), client(1).lock("lock", timeout=10)
    assert lock.acquire() and not other.acquire(blocking=False)
    lock.extend(5)
    lock.release()
    assert other.acquire(blocking=False)
    add = client(0).register_script("return redis.call('INCRBY', KEYS[1], ARGV[1])")
    assert [add(keys=["sum"], args=[5], client=client(node)) for node in range(3)] == [5, 10, 15]


def redis_py_cache():
    """redis-py refuses to cache for a server below 7.4."""
    from redis.cache import CacheConfig

    def count_gets():
        return client(0).info("commandstats")["cmdstat_get"]["calls"]

    caching = redis.Redis(port=PORTS[0], protocol=3, cache_config=CacheConfig())
    for value in (b"old", b"new"):
        client(1).set("cached", value)
        # It is fresh after the invalidation. Then some read does not reach the node.
        until = time.monotonic() + 20
        while True:
            before = count_gets() if caching.get("cached") == value else None
            if caching.get("cached") == value and count_gets() == before:
                break
            assert time.monotonic() < until, f"{value} is not served from the cache"
            time.sleep(0.01)


def limits():
    from limits import parse, storage, strategies

    for strategy in (strategies.FixedWindowRateLimiter, strategies.MovingWindowRateLimiter):
        limiter = strategy(storage.storage_from_string(URL))
        assert sum(limiter.hit(parse("5/minute"), strategy.__name__) for _ in range(9)) == 5


def throttled():
    from throttled import Throttled, rate_limiter, store

    quota = rate_limiter.per_min(5, burst=5)
    for kind in ("fixed_window", "sliding_window", "token_bucket", "leaking_bucket", "gcra"):
        limiter = Throttled(key=kind, using=kind, quota=quota, store=store.RedisStore(server=URL))
        assert sum(not limiter.limit().limited for _ in range(9)) == 5, kind


def walrus():
    from walrus import Database

    database = Database(port=PORTS[0])
    with database.lock("walrus", ttl=5000):
        pass
    limit = database.rate_limit("walrus-limit", limit=3, per=60)
    assert [limit.limit("user") for _ in range(4)] == [False, False, False, True]


def python_redis_lock():
    import redis_lock

    with redis_lock.Lock(client(0), "python-redis-lock", expire=10):
        assert not redis_lock.Lock(client(1), "python-redis-lock").acquire(blocking=False)


def pottery():
    from pottery import Redlock

    lock = Redlock(key="pottery", masters={client(0)}, auto_release_time=5)
    assert lock.acquire() and lock.locked()
    lock.release()


def dramatiq():
    import dramatiq as library
    from dramatiq.brokers.redis import RedisBroker

    broker, done = RedisBroker(port=PORTS[0]), []
    library.set_broker(broker)
    job = library.actor(lambda number: done.append(number), actor_name="job")
    worker = library.Worker(broker, worker_timeout=100)
    worker.start()
    for number in range(5):
        job.send(number)
    until = time.monotonic() + 20
    while len(done) < 5 and time.monotonic() < until:
        time.sleep(0.05)
    worker.stop()
    assert sorted(done) == [0, 1, 2, 3, 4]


def huey():
    from huey import PriorityRedisHuey

    queue = PriorityRedisHuey("huey", port=PORTS[0])
    result = queue.task()(lambda a, b: a + b)(1, 2)
    queue.execute(queue.dequeue())
    assert result.get() == 3


def rq():
    from rq import Queue, SimpleWorker

    connection = redis.Redis(port=PORTS[0])
    queue = Queue("rq", connection=connection)
    job = queue.enqueue(divmod, 17, 5)
    SimpleWorker([queue], connection=connection).work(burst=True)
    assert job.latest_result().return_value == (3, 2)


def celery():
    from celery import Celery
    from celery.contrib.testing.worker import start_worker

    app = Celery("celery", broker=URL, backend=URL)

    @app.task
    def add(a, b):
        return a + b

    with start_worker(app, perform_ping_check=False, pool="threads", loglevel="ERROR"):
        assert [add.delay(number, 1).get(timeout=20) for number in range(5)] == [1, 2, 3, 4, 5]


def saq():
    import asyncio

    from saq import Queue, Worker

    async def double(context, *, number):
        return number * 2

    async def main():
        queue = Queue.from_url(URL, name="saq")
        await queue.connect()
        # A sweep aborts a job that a worker is just taking. After this one, the worker skips its first.
        await queue.sweep()
        worker = Worker(queue, functions=[("double", double)], concurrency=2)
        running = asyncio.create_task(worker.start())
        assert await queue.apply("double", number=4, timeout=20) == 8
        await worker.stop()
        await running

    asyncio.run(main())


def arq():
    import asyncio

    from arq import Worker, create_pool, func
    from arq.connections import RedisSettings

    async def double(context, number):
        return number * 2

    async def main():
        settings = RedisSettings(port=PORTS[0])
        pool = await create_pool(settings)
        job = await pool.enqueue_job("double", 4)
        worker = Worker([func(double, name="double")], redis_settings=settings, burst=True, handle_signals=False)
        await worker.async_run()
        assert await job.result(timeout=20) == 8

    asyncio.run(main())


def aiocache():
    import asyncio

    from aiocache import RedisCache

    async def main():
        cache = RedisCache(port=PORTS[0], namespace="aiocache")
        await cache.set("key", "value", ttl=60)
        assert await cache.get("key") == "value" and await cache.delete("key") == 1

    asyncio.run(main())


def flask_caching():
    from flask import Flask
    from flask_caching import Cache

    app = Flask("app")
    cache = Cache(app, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": URL})
    with app.app_context():
        calls = []
        slow = cache.memoize(60)(lambda number: calls.append(number) or number * 2)
        assert [slow(2), slow(2), len(calls)] == [4, 4, 1]
        cache.clear()


def apscheduler():
    from apscheduler.jobstores.redis import RedisJobStore
    from apscheduler.schedulers.background import BackgroundScheduler

    scheduler = BackgroundScheduler(jobstores={"default": RedisJobStore(port=PORTS[0])})
    scheduler.start(paused=True)
    scheduler.add_job(print, "interval", hours=1, id="job", args=["hello"])
    assert [job.id for job in scheduler.get_jobs()] == ["job"]
    scheduler.remove_job("job")
    scheduler.shutdown()


def django_redis():
    import django
    from django.conf import settings

    cache = {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URL}
    if not settings.configured:
        settings.configure(CACHES={"default": cache})
        django.setup()
    from django.core.cache import cache

    cache.set("key", {"a": 1}, 60)
    assert cache.get("key") == {"a": 1}
    with cache.lock("lock", timeout=5):
        assert cache.delete_pattern("key*") == 1


def streams():
    """Each entry goes to one of several consumers of a group. A call that fails with the leader is repeated."""
    port, done = follower(), {}
    client(0).xgroup_create("stream", "group", id="0", mkstream=True)

    def consume(name):
        connection, start = redis.Redis(port=port), "0"
        while len(done) < 200:
            try:
                # First what this consumer got but did not acknowledge, because a response was lost.
                reply = connection.xreadgroup("group", name, {"stream": start}, count=3, block=200)
                entries = [entry for _, entries in reply for entry in entries]
                for entry, fields in entries:
                    done.setdefault(entry, []).append(fields[b"number"])
                    connection.xack("stream", "group", entry)
                start = start if entries else ">"
            except redis.ResponseError:
                start = "0"

    consumers = [threading.Thread(target=consume, args=(name,), daemon=True) for name in "abc"]
    for consumer in consumers:
        consumer.start()
    writer = redis.Redis(port=port)
    for number in range(200):
        if number == 100:
            kill_leader()
        try:
            writer.xadd("stream", {"number": number}, id=f"{number + 1}-0")
        except redis.ResponseError as error:
            assert str(error).startswith("UNKNOWN"), error
            if not writer.xrange("stream", f"{number + 1}-0", f"{number + 1}-0"):
                writer.xadd("stream", {"number": number}, id=f"{number + 1}-0")
    for consumer in consumers:
        consumer.join(20)
    assert sorted(int(numbers[0]) for numbers in done.values()) == list(range(200))


JOBS = (
    redis_py, redis_py_cache, limits, throttled, walrus, python_redis_lock, pottery, dramatiq, huey, rq, celery, saq,
    arq, aiocache, flask_caching, apscheduler, django_redis, streams,
)  # fmt: skip
# So often is a job tried while the leader is killed, as an application would do it.
ATTEMPTS = 5


def settle():
    """Waits until all nodes respond, and deletes what earlier attempts have left."""
    until = time.monotonic() + 30
    while True:
        try:
            for node in range(len(PORTS)):
                client(node).ping()
            client(0).flushall()
            return
        except redis.RedisError:
            if time.monotonic() > until:
                raise
            time.sleep(0.1)


def under_failure(job):
    """Runs the job while the leader is killed. Returns how many attempts it took."""
    for attempt in range(1, ATTEMPTS + 1):
        settle()
        killer = threading.Timer(0.02, kill_leader) if attempt == 1 else None
        if killer:
            killer.start()
        try:
            job()
            return attempt
        except Exception as error:
            if attempt == ATTEMPTS:
                raise
            print(f"  {job.__name__}: {type(error).__name__}: {error}", flush=True)
        finally:
            if killer:
                killer.join()


for job in JOBS:
    if NAMES and job.__name__ not in NAMES:
        continue
    settle()
    job()
    print(f"{job.__name__}: works", flush=True)
    # It kills the leader itself.
    if not NAMES and job is not streams:
        print(f"{job.__name__}: works while the leader is killed (attempt {under_failure(job)})", flush=True)
# Some libraries leave threads behind.
os._exit(0)
