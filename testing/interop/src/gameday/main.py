"""Runs pairs of a condition and a procedure on the reference cluster, and prints the matrix.

examples:
  cargo xtask gameday none/nothing disk-full/split     these pairs
  cargo xtask gameday 'killed/*'                       a row
  cargo xtask gameday --seed 7                         the seed draws a pair and the node
  cargo xtask gameday --all --part 2/8 --resume        an eighth of all pairs, without those that have run
  cargo xtask gameday --minutes 60                     a soak test, with Kubernetes, Vault and Patroni
"""

import argparse
import fnmatch
import itertools
import json
import random
import re
import resource
import shutil
import sys
import time
import tomllib
from pathlib import Path

sys.path.append(str(Path(__file__).parents[4] / "clients/python"))

from cluster import build_template
from conditions import CLIENT, CONDITIONS, NODE
from machine import Failed, prepare_computer
from procedures import PROCEDURES
from verdict import Run

KNOWN = tomllib.loads(Path(__file__).with_name("known.toml").read_text()).get("failure", [])
RESULTS = Path("results.json")
MARKS = {"passed": ".", "refused": "r", "known": "k", "FAILED": "F", "FIXED": "!"}
# The name of a long run in known.toml, and what it repeats by default: a crash during a job, a new member, and rest.
LONG = "long"
SOAK = ["killed/import-dump", "none/nothing", "disk-empty/nothing", "none/nothing"]


def is_combined(condition, procedure):
    # A procedure adds nothing to the mistake of a client.
    if CONDITIONS[condition].subject == CLIENT:
        return procedure == "nothing"
    return CONDITIONS[condition].subject != NODE or not PROCEDURES[procedure].replaces_all_nodes


PAIRS = ["/".join(pair) for pair in itertools.product(CONDITIONS, PROCEDURES) if is_combined(*pair)]


def each_once():
    """Gives each condition the first procedure that has not had its turn, or else `nothing`."""
    waiting = list(PROCEDURES)
    pairs = []
    for condition in CONDITIONS:
        procedure = next((name for name in waiting if is_combined(condition, name)), "nothing")
        waiting = [name for name in waiting if name != procedure]
        pairs.append(f"{condition}/{procedure}")

    assert not waiting, f"no condition is left for {waiting}"
    return pairs


def parse_arguments():
    parser = argparse.ArgumentParser("cargo xtask gameday", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("program", help=argparse.SUPPRESS)
    add("pairs", nargs="*", metavar="CONDITION/PROCEDURE", help="`*` stands for any name")
    add("--seed", type=int, help="draws the node, and without other arguments also the pair")
    add("--each", action="store_true", help="each condition and each procedure once")
    add("--all", action="store_true", help=f"all {len(PAIRS)} pairs")
    add("--part", default="1/1", metavar="K/N", help="only this part of the selection")
    add("--resume", action="store_true", help="keep the results of the last call, and skip its pairs")
    add("--minutes", type=int, metavar="N", help="the long form: repeat the pairs on one cluster, with more applications")
    add("--list", action="store_true", help="print the conditions and procedures")
    arguments = parser.parse_args()

    if arguments.list:
        print(f"conditions: {' '.join(CONDITIONS)}\nprocedures: {' '.join(PROCEDURES)}")
        sys.exit()
    part = re.fullmatch(r"(\d+)/(\d+)", arguments.part)
    if not part or not 1 <= int(part[1]) <= int(part[2]):
        parser.error("--part needs two numbers, as in 2/8")

    patterns = arguments.pairs + ["*"] * arguments.all + each_once() * arguments.each
    if arguments.minutes is not None and arguments.minutes < 1:
        parser.error("--minutes must be at least 1")
    if arguments.minutes and not patterns:
        arguments.pairs = SOAK
        return arguments
    if not patterns and arguments.seed is None:
        parser.error("name a pair, or use --seed, --each, --all or --minutes")
    for pattern in patterns:
        if not fnmatch.filter(PAIRS, pattern):
            parser.error(f"no pair matches {pattern}: --list shows the names")

    pairs = dict.fromkeys(pair for pattern in patterns for pair in fnmatch.filter(PAIRS, pattern))
    pairs = list(pairs) or [random.Random(arguments.seed).choice(PAIRS)]
    arguments.pairs = pairs[int(part[1]) - 1 :: int(part[2])]
    return arguments


def judge(names, symptoms, refusal):
    """Compares the symptoms with the known failures of these pairs. Returns the result, and lines that explain it."""
    listed = [failure for failure in KNOWN if any(fnmatch.filter(names, pattern) for pattern in failure["pairs"])]
    new = [symptom for symptom in symptoms if not any(re.search(failure["symptom"], symptom) for failure in listed)]
    if new:
        return "FAILED", new

    certain = [failure for failure in listed if not failure.get("sometimes")]
    gone = [failure for failure in certain if not any(re.search(failure["symptom"], symptom) for symptom in symptoms)]
    if gone:
        return "FIXED", [f"remove it from known.toml: {failure['cause']}" for failure in gone]
    if symptoms:
        return "known", symptoms
    return ("refused", [refusal]) if refusal else ("passed", [])


def play(pairs, minutes, seed):
    name = LONG if minutes else pairs[0]
    logs = Path("logs", name.replace("/", ".")).absolute()
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)

    began_at = time.monotonic()
    run = Run(pairs, minutes, seed, logs)
    symptoms = run.play()
    result, lines = judge([name, *pairs], symptoms, run.refusal)

    print(f"{result:8}{time.monotonic() - began_at:4.0f} s  {name}")
    for line in lines:
        print(f"{'':16}{line}")
    if result.isupper():
        options = [f"--{option} {value}" for option, value in [("minutes", minutes), ("seed", seed)] if value is not None]
        print(f"{'':16}logs: {logs}\n{'':16}again: cargo xtask gameday {' '.join(pairs + options)}")
    elif not symptoms and not minutes:
        shutil.rmtree(logs)
    return result


def print_matrix(results):
    print()
    for column, procedure in enumerate(PROCEDURES):
        print(f"{'':21}{'| ' * column}{procedure}")
    for condition in CONDITIONS:
        marks = [MARKS.get(results.get(f"{condition}/{procedure}"), " ") for procedure in PROCEDURES]
        if set(marks) != {" "}:
            print(f"{condition:21}{' '.join(marks)}".rstrip())
    print("\n" + "   ".join(f"{mark} {result}" for result, mark in MARKS.items()))


def main():
    arguments = parse_arguments()
    for failure in KNOWN:
        assert all(fnmatch.filter([*PAIRS, LONG], pattern) for pattern in failure["pairs"]), f"no such pair: {failure}"

    # A condition leaks thousands of connections.
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    prepare_computer(arguments.program)
    build_template(arguments.program)

    if arguments.minutes:
        return play(arguments.pairs, arguments.minutes, arguments.seed).isupper()

    results = json.loads(RESULTS.read_text()) if arguments.resume and RESULTS.exists() else {}
    for pair in arguments.pairs:
        if pair not in results:
            results[pair] = play([pair], None, arguments.seed)
            RESULTS.write_text(json.dumps(results, indent=2))

    print_matrix(results)
    return any(result.isupper() for result in results.values())


try:
    sys.exit(main())
except Failed as error:
    sys.exit(f"cannot set up the reference cluster: {error}")
