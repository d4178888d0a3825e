"""One run: a condition, a procedure, and the same six rules for all pairs."""

import contextlib
import itertools
import json
import random
import re
import threading
import time
import traceback

import cluster as reference
import long_form
from applications import APPLICATIONS, ERRORS, Load
from conditions import CONDITIONS, NODE, repeating
from machine import MIB, Failed, last_line, until
from procedures import EDITING, PROCEDURES, Lost, expect_values

# How long the cluster may take to notice a condition.
GRACE_S = 15
# A client that gets only errors for this long has an outage. Single errors can come from a busy computer.
OUTAGE_S = 12
# So has an application with more errors than this number, and than this share of its steps.
ERRORS_MIN, ERRORS_SHARE_MAX = 10, 1 / 3
# What all nodes together may use afterwards: this many times what they used before, and this much more.
USAGE_MAX = {"bytes of memory": (1.3, 100 * MIB), "bytes on disks": (2, 500 * MIB), "cores": (3, 0.5)}
# Health warns of this many crashes of a node in ten minutes. A start can take another minute.
CRASHES_MIN, CRASHES_S = 3, 660
# Advice that changes nothing. The rest would end the condition, or give up data.
READING_ADVICE = r"quorate (status|audit|\S+ (list|show|status))\b(?!.*--follow)"


class Abnormal(Failed):
    def __init__(self, problems):
        super().__init__(f"not all is normal: {' '.join(problems)}")
        self.problems = problems


def repeatable_part(condition, procedure):
    return CONDITIONS["none"] if condition.once else condition, PROCEDURES["nothing"] if procedure.once else procedure


class Run:
    """`symptoms` are the broken rules. Each begins with the name of its rule.

    A run has one pair. With `minutes`, it is a long one, which repeats several pairs on the same cluster.
    """

    def __init__(self, pairs, minutes, seed, logs):
        self.pairs = [(CONDITIONS[pair.split("/")[0]], PROCEDURES[pair.split("/")[1]]) for pair in pairs]
        self.condition = self.procedure = None
        self.minutes = minutes
        self.chance = None if seed is None else random.Random(seed)
        self.logs = logs
        self.symptoms = {}
        self.refusal = None
        self.cluster = self.load = self.degraded = None
        # Errors before this time are no outage.
        self.counts_from = 0
        self.tried_advice = set()
        # All warnings during the condition as "kind: problem", and since when each present kind lasts.
        self.warnings = set()
        self.warned_since = {}
        self.lock = threading.Lock()

    def report(self, rule, subject, details="", cause=""):
        """Keeps the first symptom for each rule, subject and cause. So a known one hides no other one."""
        key = rule, subject, re.sub(r"[\d.]+", "", cause)
        with self.lock:
            if key not in self.symptoms:
                self.symptoms[key] = f"{rule}: {subject} {details}".strip()
                self.note(self.symptoms[key])

    def note(self, event):
        with (self.logs / "run.log").open("a") as log:
            print(time.strftime("%T"), event, file=log)

    def play(self):
        with reference.from_template(self.logs) as self.cluster:
            try:
                if self.minutes:
                    long_form.prepare(self.cluster)
                self.cluster.start()
                self.play_under_load()
            except ERRORS as error:
                self.report("broken", "the run cannot continue:", str(error))
            # A mistake in one entry, or a response that it does not expect, must not end the other pairs.
            except Exception as error:
                traceback.print_exc()
                self.report("broken", "the run has an error:", repr(error))
            self.check_deaths()
        return list(self.symptoms.values())

    def play_under_load(self):
        kinds = APPLICATIONS + long_form.APPLICATIONS if self.minutes else APPLICATIONS
        lease_slack_s = max(condition.lease_slack_s for condition, _ in self.pairs)

        with Load(self.cluster, kinds, lease_slack_s) as self.load:
            self.cluster.load = self.load
            self.wait_until_normal()
            if self.minutes:
                self.play_for_long()
            else:
                self.play_pair(*self.pairs[0], self.choose_machine())
            self.audit()

    def play_for_long(self):
        # The samples spare the first node, so that a leak cannot hide behind restarts.
        spared, *others = self.cluster.machines[: reference.MEMBERS]
        long_form.gather_leaders(self.cluster)
        self.wait_until_normal()

        samples = long_form.Samples(self.cluster)
        end = time.monotonic() + 60 * self.minutes
        with repeating(samples.take):
            for number, pair in enumerate(itertools.cycle(self.pairs)):
                if number >= len(self.pairs) and time.monotonic() > end:
                    break
                machine = (self.chance or random).choice(others)
                self.play_pair(*(pair if number < len(self.pairs) else repeatable_part(*pair)), machine)
                print(f"{max(end - time.monotonic(), 0) / 60:4.0f} minutes are left, with {len(self.symptoms)} symptoms so far")

        for line in samples.trends():
            print(line)
            if "keeps growing" in line:
                self.report("growth", line)

        # So far, no condition has affected the leader of the large programs.
        self.play_pair(*repeatable_part(*self.pairs[0]), spared)

    def play_pair(self, condition, procedure, machine):
        self.condition, self.procedure, self.degraded = condition, procedure, machine
        self.warnings, self.warned_since = set(), {}

        usual = self.usage()
        self.disturb()

        # The return of a node must cost no more than its loss.
        self.counts_from = time.monotonic() + (GRACE_S if self.is_degraded() else 0)
        with repeating(lambda: time.sleep(1) or self.check_service()):
            self.recover(usual)
        self.degraded.is_cut_off = False

    def is_degraded(self):
        return self.condition is not CONDITIONS["none"]

    def choose_machine(self):
        """Without a seed, it is the one whose trouble costs most: the leader of the keyspace `redis`."""
        if self.chance:
            return self.chance.choice(self.cluster.machines)
        leader = self.cluster.keyspace("redis")["shards"][0]["leader"]
        return next(machine for machine in self.cluster.machines if machine.name == leader)

    def disturb(self):
        machine = self.degraded
        machine.is_in_service = self.condition.subject != NODE
        self.hurry()

        self.note(f"the condition {self.condition.apply.__name__} begins on {machine.name}")
        with self.condition.apply(self.cluster, machine):
            began_at = time.monotonic()
            grace_s = GRACE_S if self.is_degraded() else 0
            self.counts_from = began_at + grace_s
            with repeating(self.observe):
                time.sleep(grace_s)
                self.note(f"the procedure {self.procedure.apply.__name__} begins")
                self.run_procedure()
                self.note("the procedure has ended")
                # An outage that the procedure leaves behind must have time to show.
                time.sleep(max(began_at + self.condition.seconds - time.monotonic(), OUTAGE_S + 3))
                self.expect_finding()
            self.check_errors()
            self.hurry()
        self.note("the condition has ended")

    def hurry(self):
        """Requests are in flight when the condition begins and ends."""
        self.load.histories.hurry()
        time.sleep(0.5)

    def expect_finding(self):
        """Rule 5: health names the condition."""
        expected = self.condition.finding
        try:
            until("health names it", lambda: not expected or any(re.match(expected, text) for text in set(self.warnings)), 30)
        except Failed:
            with contextlib.suppress(*ERRORS):
                (self.logs / "health.json").write_text(json.dumps(self.cluster.get("/v1/health"), indent=2))
            one_of_each_kind = {text.partition(":")[0]: text for text in sorted(self.warnings)}
            self.report("health", f"has no warning like `{expected}`, but", " ".join(one_of_each_kind.values()) or "at most notes")

    def run_procedure(self):
        """Rule 4: a procedure ends, or refuses as its table expects, before it has changed anything."""
        expected = [self.procedure.refusal, self.condition.finding and self.procedure.refusal_if_degraded]
        if self.condition.subject == NODE:
            expected.append(self.procedure.refusal_if_degraded)

        before = self.shape()
        try:
            self.procedure.apply(self.cluster)
        except Lost as error:
            self.report("lost", "after the procedure,", str(error))
        except ERRORS as error:
            if not any(pattern and re.search(pattern, str(error)) for pattern in expected):
                self.report("procedure", str(error))
            elif before and (after := self.shape()) and after != before:
                self.report("procedure", f"refuses after a change from {before} to {after}:", str(error))
            else:
                self.refusal = str(error)

    def shape(self):
        """The addresses of the members, and the shards and levels of the keyspaces that procedures change."""
        with contextlib.suppress(*ERRORS):
            members = json.loads(self.cluster.operate("quorate member list --json"))["members"]
            bank, sessions = map(self.cluster.keyspace, ["bank", "sessions"])
            return sorted(set(re.findall(r"[\d.]+:2380", json.dumps(members)))), len(bank["shards"]), sessions["level"]

    def observe(self):
        time.sleep(2)
        self.check_deaths()
        if self.load.is_paused:
            return
        self.check_service()

        # A procedure can stop the node at any moment.
        serving = self.cluster.serving()
        try:
            findings = self.cluster.get("/v1/health", random.choice(serving or [None]))["findings"]
        except ERRORS as error:
            if self.cluster.serving() == serving and time.monotonic() > self.counts_from and not self.load.is_paused:
                self.report("health", "does not respond:", str(error))
            return
        warnings = [finding for finding in findings if self.is_warning(finding)]
        self.warnings.update(f"{warning['kind']}: {warning['problem']}" for warning in warnings)
        self.check_warnings({warning["kind"]: warning["problem"] for warning in warnings})
        for finding in findings:
            self.follow_advice(finding)

    def is_warning(self, finding):
        """Without the true warning of crashes that the run knows about. It lasts for ten minutes, so later pairs see it."""
        if finding["kind"] != "node-crashes":
            return finding["severity"] != "note"

        machine = next(machine for machine in self.cluster.machines if machine.name == finding["node"])
        kills = sum(time.monotonic() - moment < CRASHES_S for moment in machine.revived_at)
        # Rule 2 reports a death.
        return kills < CRASHES_MIN and not machine.deaths

    def check_service(self):
        """Rule 3: the clients of the other nodes are served."""
        for client in self.load.clients:
            if not client.expects_service() or self.seconds_since(client.wronged_since) < OUTAGE_S:
                continue
            if not self.is_expected(client.application, client.error):
                self.report("outage", client.application.name, f"on {client.machine.name}: {client.error}", client.error)

    def is_expected(self, application, error):
        return application.user == self.condition.culprit or self.procedure.errors and re.search(self.procedure.errors, error)

    def check_errors(self):
        """Rule 3, for errors that alternate with successes."""
        for application in self.load.applications:
            clients = [client for client in self.load.clients if client.application is application]
            outcomes = [error for client in clients for began_at, error in client.outcomes if began_at > self.counts_from]
            errors = [error for error in outcomes if error and not self.is_expected(application, error)]
            if len(errors) > max(ERRORS_MIN, len(outcomes) * ERRORS_SHARE_MAX):
                self.report("outage", application.name, f"in {len(errors)} of {len(outcomes)} steps: {errors[-1]}", errors[-1])

    def check_warnings(self, problems):
        """Rule 5: health warns while an application fails, and does not without a reason."""
        self.warned_since = {kind: self.warned_since.get(kind, time.monotonic()) for kind in problems}

        # A finding may take some time longer than the outage.
        overdue = [client for client in self.load.clients if client.machine.should_run and self.is_overdue(client)]
        if overdue and not problems:
            self.report("health", "is fine while an application fails:", overdue[0].error)

        if self.is_degraded() or any(machine.deaths for machine in self.cluster.machines):
            return
        for kind, since in self.warned_since.items():
            is_expected = self.procedure.warnings and re.match(self.procedure.warnings, kind)
            if not is_expected and self.seconds_since(since) >= OUTAGE_S:
                self.report("health", f"warns of {kind} without a fault:", problems[kind])

    def is_overdue(self, client):
        """A node cannot know what has failed while it was stopped or starting. Clients then back off."""
        return client.failing_since and time.monotonic() - max(client.failing_since, client.machine.started_at) >= 2 * OUTAGE_S

    def seconds_since(self, moment):
        """Without the time in which the cluster may notice the condition."""
        return time.monotonic() - max(moment, self.counts_from) if moment else 0

    def follow_advice(self, finding):
        for line in finding["fix"].splitlines():
            command = line.partition("#")[0].strip()
            if command in self.tried_advice or not re.match(READING_ADVICE, command):
                continue
            self.tried_advice.add(command)

            try:
                with EDITING:
                    self.cluster.operate(command)
            except Failed as error:
                # A `status` also exits with 1 if it has worked, and shows a problem.
                has_own_error = re.search(r" quorate: (?!the backup is behind or fails)", str(error))
                shows_problem = re.match(r"quorate (\S+ )?status", command) and not has_own_error
                if not shows_problem:
                    self.report("advice", finding["kind"], str(error))

    def recover(self, usual):
        """Rule 6: all returns to normal."""
        try:
            self.degraded.wait_until_ready()
            self.wait_until_normal()
            until("the nodes use what they used before", lambda: not self.excess_over(usual), 60)
        except Abnormal as abnormal:
            for problem in abnormal.problems:
                self.report("recovery", problem)
        except Failed as error:
            self.report("recovery", str(error), self.excess_over(usual))

    def usage(self):
        """The load is steady, so the cores stand for the CPU time of a request."""
        machines = self.cluster.serving()
        cpu_before_s = sum(machine.cpu_s() for machine in machines)
        time.sleep(2)
        return {
            "bytes of memory": sum(machine.resident_bytes() for machine in machines),
            "bytes on disks": sum(machine.disk_bytes() for machine in machines),
            "cores": (sum(machine.cpu_s() for machine in machines) - cpu_before_s) / 2,
        }

    def excess_over(self, usual):
        usage = self.usage()
        exceeded = [unit for unit, (factor, more) in USAGE_MAX.items() if usage[unit] > usual[unit] * factor + more]
        return ", ".join(f"{usage[unit]:,.1f} {unit} after {usual[unit]:,.1f}" for unit in exceeded)

    def wait_until_normal(self):
        began_at = time.monotonic()
        self.load.wake()
        try:
            until("all is normal", lambda: not self.abnormal_since(began_at))
        except Failed as error:
            raise Abnormal(self.abnormal_since(began_at) or [str(error)]) from None

    def abnormal_since(self, moment):
        """A list of what is not normal yet."""
        for name, program in self.load.programs().items():
            if program.poll() is not None:
                raise Failed(f"{name} has ended: {last_line(self.logs / f'{name}.log')}")
        # One client stands for its application.
        if unserved := {client.application: client for client in self.load.unserved_since(moment)}:
            return [f"{each.application.name} fails on {each.machine.name}: {each.error}" for each in unserved.values()]

        time.sleep(1)
        try:
            findings = self.cluster.get("/v1/health")["findings"]
        except ERRORS as error:
            return [f"health does not respond: {error}"]
        return [f"{finding['kind']}: {finding['problem']}" for finding in findings if self.is_warning(finding)]

    def audit(self):
        """Rule 1: nothing is lost."""
        self.load.stop()
        self.load.audit()
        for application in self.load.applications:
            for violation in application.violations:
                self.report("lost", application.name, violation)

        for user in "root", "bank":
            client = self.cluster.redis(user)
            keys = [f"bulk:{number}" for number in range(int(client.get("bulk:count") or 1))]
            found = client.exists(*keys)
            try:
                if found < len(keys):
                    raise Lost(f"{len(keys) - found} of {len(keys)} keys are missing")
                expect_values(client, random.sample(keys, 50))
            except Lost as error:
                self.report("lost", f"the data of {user}:", str(error))

    def check_deaths(self):
        """Rule 2: no node dies unless the run has killed it."""
        for machine in self.cluster.machines:
            for death in machine.deaths:
                self.report("death", machine.name, death, death)
