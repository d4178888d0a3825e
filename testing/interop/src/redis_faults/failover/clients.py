"""Clients that must work again after their leader has failed. SIGUSR2 says that it has.

Arguments: `forward` for clients of Redis Sentinel or `redirect` for those of Redis Cluster, and the hosts of the nodes.
"""

import os
import signal
import sys
import threading
import time

import glide_sync as glide
import redis

MODE, HOSTS = sys.argv[1], sys.argv[2:]
PORT = 6379
TIMEOUT_S = 45
failed_at = None


def sentinel(hosts=HOSTS):
    # Without a timeout, only the node can end a wait.
    return redis.Sentinel([(host, PORT) for host in hosts]).master_for("mymaster", socket_timeout=None)


def counter(client):
    return lambda: client.incr("counter")


def blocked():
    """Waits for an element that arrives only after the failure, through another node."""
    client, pusher = sentinel(), redis.Redis(HOSTS[1], PORT)
    after_failure(lambda: pusher.rpush("list", 1))
    pusher.rpush("list", 1)
    return lambda: client.blpop("list")


def subscriber():
    messages, publisher = sentinel().pubsub(), redis.Redis(HOSTS[1], PORT)
    messages.subscribe("channel")
    after_failure(lambda: publisher.publish("channel", 1))
    return lambda: next(messages.listen())


def after_failure(call):
    def repeat():
        while True:
            time.sleep(0.5)
            try:
                if failed_at:
                    call()
            except redis.RedisError:
                pass

    threading.Thread(target=repeat, daemon=True).start()


def clients():
    if MODE == "forward":
        return {
            "redis-py Sentinel": counter(sentinel()),
            "redis-py Sentinel, BLPOP": blocked(),
            "redis-py Sentinel, SUBSCRIBE": subscriber(),
        }
    nodes = [redis.cluster.ClusterNode(host, PORT) for host in HOSTS]
    addresses = [glide.NodeAddress(host, PORT) for host in HOSTS]
    configuration = glide.GlideClusterClientConfiguration(addresses, request_timeout=2000)
    return {
        "redis-py RedisCluster": counter(redis.RedisCluster(startup_nodes=nodes)),
        "GLIDE cluster client": counter(glide.GlideClusterClient.create(configuration)),
    }


recovered = {}


def keep_calling(name, call):
    while name not in recovered:
        try:
            call()
            # A reply that was on its way at the failure does not count.
            if failed_at and time.monotonic() > failed_at + 1:
                recovered[name] = time.monotonic() - failed_at
        except Exception:
            pass
        time.sleep(0.1)


signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR2])
calls = clients()
for name, call in calls.items():
    call()
    threading.Thread(target=keep_calling, args=(name, call), daemon=True).start()
print("all clients work", flush=True)
signal.sigwait([signal.SIGUSR2])
failed_at = time.monotonic()
while len(recovered) < len(calls) and time.monotonic() < failed_at + TIMEOUT_S:
    time.sleep(0.1)
for name in calls:
    print(f"  {name}:", f"works after {recovered[name]:.1f} s" if name in recovered else "does not recover")
print("finished", flush=True)
os._exit(0)
