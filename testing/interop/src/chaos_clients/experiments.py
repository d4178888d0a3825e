"""Runs the same experiments with Chaos Toolkit and with `quorate chaos experiment`. Argument: the binary."""

import json
import pathlib
import subprocess
import sys
import tempfile

QUORATE = sys.argv[1]
TOOLKIT = pathlib.Path(sys.executable).with_name("chaos")


def shell(kind, name, command, **others):
    provider = {"type": "process", "path": "sh", "arguments": ["-c", command]}
    return {"type": kind, "name": name, "provider": provider, **others}


def experiment(probe, method, tolerance=0):
    return {
        "title": "a file", "description": "It is there, or not.",
        "steady-state-hypothesis": {"title": "as expected", "probes": [shell("probe", "look", probe, tolerance=tolerance)]},
        "method": [shell("action", "act", method)],
        "rollbacks": [shell("action", "undo", "rm -f broken")],
    }


EXPERIMENTS = {
    "it holds": experiment("test ! -e broken", "true"),
    "it does not hold at the start": experiment("false", "touch acted"),
    "the method breaks it": experiment("test ! -e broken", "touch broken"),
    "a regular expression": experiment(
        "echo took 12 ms", "true", {"type": "regex", "pattern": r"took \d+ ms", "target": "stdout"}),
    "a range": experiment("echo 12", "true", {"type": "range", "range": [1, 9], "target": "stdout"}),
}


def summary(journal):
    states = journal["steady_states"]
    met = [(states[phase] or {}).get("steady_state_met") for phase in ("before", "after")]
    if not met[0]:
        # Here, Chaos Toolkit calls the experiment completed, and runs the rollbacks although nothing was done.
        return "nothing was done", journal["run"]
    runs = [[run["status"] for run in journal[part]] for part in ("run", "rollbacks")]
    return journal["status"], bool(journal["deviated"]), met, runs


def run(command, text):
    with tempfile.TemporaryDirectory() as directory:
        path = pathlib.Path(directory)
        (path / "experiment.json").write_text(json.dumps(text))
        ended = subprocess.run(command, cwd=path, capture_output=True, text=True)
        if not (path / "journal.json").exists():
            raise SystemExit(f"{command}: {ended.stdout}{ended.stderr}")
        return summary(json.loads((path / "journal.json").read_text()))


for name, text in EXPERIMENTS.items():
    theirs = run([TOOLKIT, "run", "--rollback-strategy=always", "--journal-path=journal.json", "experiment.json"], text)
    ours = run([QUORATE, "chaos", "experiment", "experiment.json", "--journal", "journal.json"], text)
    print(f"{name}: {ours}")
    if ours != theirs:
        raise SystemExit(f"{name}: Chaos Toolkit says {theirs}")
print("chaostoolkit: ok")
