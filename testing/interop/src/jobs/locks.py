"""An etcd lock whose former holder keeps its lease, so that a careless undo would give it the lock again."""

import base64
import json
import urllib.request

from nodes import until

TTL_S = 600


def encoded(data):
    return base64.b64encode(data).decode()


class Locks:
    def __init__(self, cluster):
        self.cluster = cluster
        self.holder = self.acquire()

    def call(self, path, **request):
        url = f"http://{self.cluster.nodes[0].endpoint}/v3/{path}"
        return until(lambda: json.load(urllib.request.urlopen(url, json.dumps(request).encode(), timeout=20)))

    def keys(self, prefix):
        return self.call("kv/range", key=encoded(prefix), range_end=encoded(prefix + b"\xff")).get("kvs", [])

    def acquire(self):
        self.call("lock/lock", name=encoded(b"lock"), lease=self.call("lease/grant", TTL=TTL_S)["ID"])
        (holder,) = self.keys(b"lock/")
        return holder

    def hand_over(self):
        self.call("lock/unlock", key=self.holder["key"])
        self.holder = self.acquire()

    def check(self):
        """Only the present holder has a key, with its lease and its fencing token."""
        assert self.keys(b"lock/") == [self.holder]
