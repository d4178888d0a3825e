"""Measures the CPU time of a pass at its default rate, with 2 GB of data."""

import json
import os
import sys
import time
import urllib.request
from pathlib import Path

from nodes import Cluster, until

KEYS = 2_000_000
MEASURED_S = 60


def progress(node):
    """The bytes of the current pass, and the CPU time of its thread."""
    read_bytes = json.load(urllib.request.urlopen(f"http://{node.endpoint}/v1/status", timeout=20))["scrub"]["read_bytes"]
    assert read_bytes is not None, "no pass is running"
    threads = [path.read_text() for path in Path(f"/proc/{node.request('pid')}/task").glob("*/stat")]
    stat = next(stat for stat in threads if "scrub" in stat).rsplit(")", 1)[1].split()
    return read_bytes, (int(stat[11]) + int(stat[12])) / os.sysconf("SC_CLK_TCK")


with Cluster(sys.argv[1]) as cluster:
    cluster.start("", nodes=1)
    cluster.fill(range(KEYS))
    node = cluster.nodes[0]
    before = until(lambda: progress(node))
    time.sleep(MEASURED_S)
    read_bytes, cpu_s = (now - then for now, then in zip(progress(node), before))
    print(f"a regular pass reads {read_bytes / MEASURED_S / 2**20:.1f} MiB/s, with {100 * cpu_s / MEASURED_S:.2f} % of a core")
