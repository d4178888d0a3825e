"""Runs the recipes for an undo that the manual prints."""

import re
from pathlib import Path

PAGES = Path(__file__).parents[4] / "docs/using"


def follow(page, keyspace, at, run, stop, start):
    """Runs the block with `systemctl` on this page, and answers the question of its command with yes.

    `run` gets a line for the shell. `stop` and `start` stand for systemd, and get the name of one program.
    """
    [block] = re.findall(r"```sh\n(systemctl stop [^`]*)```", (PAGES / page).read_text())
    first, undo, last = block.replace("\\\n", "").splitlines()
    assert last.startswith("systemctl start "), last

    for name in first.split()[2:]:
        stop(name)
    try:
        return run(f"KEYSPACE={keyspace} MOMENT={at}; {undo} --yes")
    finally:
        for name in last.split()[2:]:
            start(name)
