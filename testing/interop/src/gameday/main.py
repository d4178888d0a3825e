"""Runs pairs of a condition and a procedure on the reference cluster, and prints the matrix.

examples:
  cargo xtask gameday none/nothing disk-full/split     these pairs
  cargo xtask gameday 'killed/*'                       a row
  cargo xtask gameday --seed 7                         the seed draws a pair and the node
  cargo xtask gameday --all --part 2/8 --resume        an eighth of all pairs, without those that have run
  cargo xtask gameday --missing --jobs 3               the pairs that have no recorded success, three at a time
  cargo xtask gameday --minutes 60                     a soak test, with Kubernetes, Vault and Patroni
  cargo xtask gameday --binary FILE none/nothing       test this program; the option must come first
"""

import argparse
import fnmatch
import itertools
import json
import os
import random
import re
import resource
import shutil
import subprocess
import sys
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

sys.path.append(str(Path(__file__).parents[4] / "clients/python"))

from cluster import TEMPLATE, build_template
from conditions import CLIENT, CONDITIONS, NODE
from machine import ROOT, Failed, prepare_computer
from procedures import PROCEDURES
from verdict import Run

KNOWN = tomllib.loads(Path(__file__).with_name("known.toml").read_text()).get("failure", [])
# They go with the template, so no result is from another program.
RESULTS = TEMPLATE / "results"
RECORDED = ROOT / "xtask/results/pairs.tsv"
MARKS = {"passed": ".", "refused": "r", "known": "k", "FAILED": "F", "FIXED": "!"}
TIMELINE_LINES_MAX = 20
# The name of a long run in known.toml, and what it repeats by default: a crash during a job, a new member, and rest.
LONG = "long"
SOAK = ["killed/import-dump", "none/convert", "disk-empty/nothing", "none/nothing"]


def reason_against(condition, procedure):
    """Why these two are not combined, or `None`."""
    if CONDITIONS[condition].subject == CLIENT and procedure != "nothing":
        return "a procedure adds nothing to the mistake of a client"
    if CONDITIONS[condition].subject == NODE and PROCEDURES[procedure].replaces_all_nodes:
        return "the procedure would end the condition, because it replaces all nodes"
    return None


PAIRS = ["/".join(pair) for pair in itertools.product(CONDITIONS, PROCEDURES) if not reason_against(*pair)]


def each_once():
    """Gives each condition the first procedure that has not had its turn, or else `nothing`."""
    waiting = list(PROCEDURES)
    pairs = []
    for condition in CONDITIONS:
        procedure = next((name for name in waiting if not reason_against(condition, name)), "nothing")
        waiting = [name for name in waiting if name != procedure]
        pairs.append(f"{condition}/{procedure}")

    assert not waiting, f"no condition is left for {waiting}"
    return pairs


def missing():
    """The pairs that the page of test results does not show as passed. Those that have failed come first."""
    recorded = dict(line.split("\t")[:2] for line in RECORDED.read_text().splitlines())
    pairs = [pair for pair in PAIRS if recorded.get(pair) not in ("passed", "refused")]

    # In a mixed order, a fault of one condition or procedure shows early.
    random.Random(0).shuffle(pairs)
    return sorted(pairs, key=lambda pair: recorded.get(pair) != "FAILED")


def parse_arguments():
    parser = argparse.ArgumentParser("cargo xtask gameday", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("program", help=argparse.SUPPRESS)
    add("pairs", nargs="*", metavar="CONDITION/PROCEDURE", help="`*` stands for any name")
    add("--seed", type=int, help="draws the node, and without other arguments also the pair")
    add("--each", action="store_true", help="each condition and each procedure once")
    add("--all", action="store_true", help=f"all {len(PAIRS)} pairs")
    add("--missing", action="store_true", help="the pairs that have no recorded success")
    add("--jobs", type=int, default=1, metavar="N", help="run N pairs at a time; each needs 4 GB of memory")
    add("--part", default="1/1", metavar="K/N", help="only this part of the selection")
    add("--resume", action="store_true", help="repeat no pair that has run with this program and seed")
    add("--minutes", type=int, metavar="N", help="the long form: repeat the pairs on one cluster, with more applications")
    add("--list", action="store_true", help="print the conditions and procedures")
    add("--step", choices=["fill", "play"], help=argparse.SUPPRESS)
    arguments = parser.parse_intermixed_args()

    if arguments.list:
        print_tables()
        sys.exit()
    try:
        arguments.pairs = select(arguments)
    except ValueError as error:
        parser.error(str(error))
    return arguments


def print_tables():
    for title, table in ("conditions", CONDITIONS), ("procedures", PROCEDURES):
        print(f"{title}:")
        for name, entry in table.items():
            print(f"  {name:21}{entry.apply.__doc__ or ''}".rstrip())


def select(arguments):
    """The pairs that the arguments stand for."""
    part = re.fullmatch(r"(\d+)/(\d+)", arguments.part)
    if not part or not 1 <= int(part[1]) <= int(part[2]):
        raise ValueError("--part needs two numbers, as in 2/8")
    if arguments.minutes is not None and (arguments.minutes < 1 or arguments.resume):
        raise ValueError("--minutes must be at least 1, and cannot be resumed")
    if arguments.jobs < 1:
        raise ValueError("--jobs must be at least 1")

    patterns = arguments.pairs + ["*"] * arguments.all + each_once() * arguments.each + missing() * arguments.missing
    if patterns:
        pairs = list(dict.fromkeys(pair for pattern in patterns for pair in matching(pattern)))
    elif arguments.minutes:
        pairs = SOAK
    elif arguments.seed is not None:
        pairs = [random.Random(arguments.seed).choice(PAIRS)]
    else:
        raise ValueError("no pair is missing" if arguments.missing else "name a pair, or use --seed, --each, --all or --minutes")

    if int(part[1]) > len(pairs):
        raise ValueError(f"the part {arguments.part} is empty: the selection has only {len(pairs)} pairs")
    return pairs[int(part[1]) - 1 :: int(part[2])]


def matching(pattern):
    if pairs := fnmatch.filter(PAIRS, pattern):
        return pairs

    condition, _, procedure = pattern.partition("/")
    if condition in CONDITIONS and procedure in PROCEDURES:
        raise ValueError(f"{pattern} is no pair: {reason_against(condition, procedure)}")
    raise ValueError(f"no pair matches {pattern}: --list shows the names")


def listed_as(how_often, names):
    return [failure for failure in KNOWN if any(fnmatch.filter(names, pattern) for pattern in failure.get(how_often, []))]


def judge(names, symptoms, refusal):
    """Compares the symptoms with the known failures of these pairs. Returns the result, and lines that explain it."""
    certain = listed_as("always", names)
    listed = certain + listed_as("sometimes", names)
    new = [symptom for symptom in symptoms if not any(re.search(failure["symptom"], symptom) for failure in listed)]
    if new:
        return "FAILED", new

    gone = [failure for failure in certain if not any(re.search(failure["symptom"], symptom) for symptom in symptoms)]
    if gone:
        return "FIXED", [f"known.toml lists this fault, but it has not shown: {failure['cause']}" for failure in gone]
    if symptoms:
        return "known", symptoms
    return ("refused", [refusal]) if refusal else ("passed", [])


def name_of(pairs, minutes):
    return LONG if minutes else pairs[0]


def logs_of(name):
    return Path("logs", name.replace("/", ".")).absolute()


def options_of(pairs, minutes, seed):
    return [*pairs, *(f"--{option}={value}" for option, value in [("minutes", minutes), ("seed", seed)] if value is not None)]


def result_file(pairs, minutes, seed):
    return RESULTS / f"{logs_of(name_of(pairs, minutes)).name}.{seed}.json"


def take_step(arguments):
    """The part of a process that has namespaces of its own: it fills the cluster, or plays one run."""
    # A condition leaks thousands of connections.
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    prepare_computer(arguments.program)

    if arguments.step == "fill":
        build_template(arguments.program)
        RESULTS.mkdir(exist_ok=True)
    else:
        run = arguments.pairs, arguments.minutes, arguments.seed
        result_file(*run).write_text(json.dumps(play(*run)))


def in_namespaces(program, step, *options):
    """Runs `take_step` in a new process. So runs share no address or mount, and none leaves anything to the next."""
    start = [os.environ["INTEROP_PROGRAM"], "gameday", "--nested", sys.executable, os.environ["PATH"]]
    if subprocess.run([*start, program, "--step", step, *options]).returncode:
        raise Failed("see the output above")


def play(pairs, minutes, seed):
    """Returns what was seen. It is judged later, so that a resumed call uses the present list of known failures."""
    logs = logs_of(name_of(pairs, minutes))
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)

    began_at = time.monotonic()
    run = Run(pairs, minutes, seed, logs)
    symptoms = run.play()
    if not symptoms and not minutes:
        shutil.rmtree(logs)
    return {"symptoms": symptoms, "refusal": run.refusal, "seconds": time.monotonic() - began_at}


def seen_in(pairs, arguments):
    """What `play` returns for these pairs."""
    run = pairs, arguments.minutes, arguments.seed
    if not (arguments.resume and result_file(*run).exists()):
        in_namespaces(arguments.program, "play", *options_of(*run))
    return json.loads(result_file(*run).read_text())


def timeline(name):
    """Which node had the condition, and when each symptom showed. A CI service keeps only the output."""
    log = logs_of(name) / "run.log"
    return [line[:120] for line in log.read_text().splitlines()[:TIMELINE_LINES_MAX]] if log.exists() else []


def report(pairs, minutes, seed, seen):
    """Prints and returns the result of a run."""
    name = name_of(pairs, minutes)
    result, lines = judge([name, *pairs], seen["symptoms"], seen["refusal"])
    if result.isupper():
        lines += timeline(name) if seen["symptoms"] and not minutes else []
        lines += [f"logs: {logs_of(name)}"] * bool(seen["symptoms"])
        lines += [f"again: cargo xtask gameday {' '.join(options_of(pairs, minutes, seed))}"]

    print(f"{result:8}{seen['seconds']:4.0f} s  {name}")
    for line in lines:
        print(f"{'':16}{line}")
    return result


def play_each(arguments):
    """Returns the result for each pair."""
    results = {}
    pool = ThreadPoolExecutor(arguments.jobs)
    runs = {pool.submit(seen_in, [pair], arguments): pair for pair in arguments.pairs}
    try:
        for run in as_completed(runs):
            results[runs[run]] = report([runs[run]], None, arguments.seed, run.result())
            # `cargo xtask record` reads it, also after an interruption.
            Path("pairs.tsv").write_text("".join(f"{pair}\t{results.get(pair, '-')}\n" for pair in PAIRS))
            if sys.stdout.isatty():
                print(f"{len(results)} of {len(runs)} pairs have run", end="\r")
    finally:
        pool.shutdown(cancel_futures=True)
    return results


def print_matrix(results):
    procedures = [procedure for procedure in PROCEDURES if fnmatch.filter(results, f"*/{procedure}")]
    print()
    for column, procedure in enumerate(procedures):
        print(f"{'':21}{'| ' * column}{procedure}")
    for condition in CONDITIONS:
        marks = [MARKS.get(results.get(f"{condition}/{procedure}"), " ") for procedure in procedures]
        if set(marks) != {" "}:
            print(f"{condition:21}{' '.join(marks)}".rstrip())
    print("\n" + "   ".join(f"{mark} {result}" for result, mark in MARKS.items()))


def main():
    arguments = parse_arguments()
    for failure in KNOWN:
        patterns = failure.get("always", []) + failure.get("sometimes", [])
        assert patterns and all(fnmatch.filter([*PAIRS, LONG], pattern) for pattern in patterns), f"no such pair: {failure}"

    if arguments.step:
        return take_step(arguments)

    in_namespaces(arguments.program, "fill", "--all")
    if arguments.minutes:
        return report(arguments.pairs, arguments.minutes, arguments.seed, seen_in(arguments.pairs, arguments)).isupper()

    results = play_each(arguments)
    print_matrix(results)
    return any(result.isupper() for result in results.values())


try:
    sys.exit(main())
except Failed as error:
    sys.exit(f"cannot set up the reference cluster: {error}")
