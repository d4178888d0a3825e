"""A machine with a network namespace, a small disk, a memory limit that kills, and a service manager."""

import contextlib
import functools
import os
import re
import shutil
import signal
import socket
import struct
import subprocess
import threading
import time
import urllib.request
from pathlib import Path

ROOT = Path(__file__).parents[4]
# Only this mount namespace sees /run.
COMPUTER = Path("/run/computer")
MIB = 1 << 20
MEMORY_BYTES = 512 * MIB
DISK_BYTES = 2048 * MIB
# Generous, so that a busy computer changes no verdict.
DEADLINE_S = 120
# Unequal, so that nodes have different numbers of threads.
CORES = [2, 4, 1, 8, 2, 3]
# As `RestartSec` in the packaged unit.
RESTART_S = 2


class Failed(Exception):
    """A command has failed, or something has not happened in time."""


def run(command, **options):
    """Runs a line of the shell, or a list of arguments. Returns the output."""
    shown = command if isinstance(command, str) else command[-1]
    options = {"shell": isinstance(command, str), "stdin": subprocess.DEVNULL, "timeout": 3 * DEADLINE_S, **options}
    try:
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, **options)
    except subprocess.TimeoutExpired:
        raise Failed(f"`{shown}` does not end") from None
    if done.returncode:
        said = " ".join(done.stdout.split())
        raise Failed(f"`{shown}` fails: {said if len(said) < 700 else f'{said[:300]} … {said[-400:]}'}")
    return done.stdout


def run_logged(logs, title, command, **options):
    """Like `run`. The command and its result go to the operator's log."""
    with (logs / "operator.log").open("a", buffering=1) as log:
        print(time.strftime("%T"), title, file=log)
        try:
            output = run(command, **options)
        except Failed as error:
            print(time.strftime("%T"), error, file=log)
            raise
        print(output, file=log)
        return output


def until(what, is_true, timeout_s=DEADLINE_S):
    deadline = time.monotonic() + timeout_s
    while not is_true():
        if time.monotonic() > deadline:
            raise Failed(f"timed out until {what}")
        time.sleep(0.3)


def last_line(log):
    return log.read_text(errors="replace").strip().rpartition("\n")[2][-300:]


def certificate():
    """The files of the certificate that all clients present. Only the long form has one."""
    return os.environ.get("QUORATE_CERT"), os.environ.get("QUORATE_KEY")


def unit_command(path, setting):
    """A setting of a systemd unit, as a line of the shell."""
    line = re.search(rf"^{setting}=\+?(.*)", Path(path).read_text(), re.M)[1]
    return line.replace("/usr/bin/quorate", "quorate").replace("%%", "%").replace("$$", "$")


def prepare_computer(program):
    """Creates the paths of the package. Only this mount namespace sees them."""
    run(f"""set -e; mkdir {COMPUTER}; cd {COMPUTER}; mkdir bin upper work
        mount -t overlay overlay -o lowerdir=/etc,upperdir=upper,workdir=work /etc
        mount -t tmpfs tmpfs /var/lib; mount -t tmpfs tmpfs /var/backups
        mkdir -p /etc/quorate /var/lib/quorate /var/backups/quorate; ln -s '{program}' bin/quorate
        cc -O2 -shared -fPIC -o faults.so '{ROOT}/testing/processes/src/clock.c' '{Path(__file__).with_name("syncs.c")}'""")
    # Otherwise, redis-py reads all certificates of the system for each connection.
    os.environ.update(PATH=f"{COMPUTER}/bin:{os.environ['PATH']}", no_proxy="*", SSL_CERT_FILE=os.devnull)


@functools.cache
def program_bytes():
    """Without its debug information, which is never loaded, and can be larger than the memory of a machine."""
    stripped = COMPUTER / "stripped"
    run(f"strip --strip-debug -o {stripped} {COMPUTER}/bin/quorate")
    size = stripped.stat().st_size
    stripped.unlink()
    return size


class Machine:
    """Its files are in `directory`: `etc` stands for /etc/quorate, and `disk` for /var/lib/quorate."""

    def __init__(self, number, directory, logs):
        self.name = f"n{number}"
        self.host = f"10.77.0.{10 + number}"
        self.cores = CORES[number - 1]
        self.dir = directory / self.name
        self.log = logs / f"{self.name}.log"
        self.etc = self.dir / "etc"
        self.disk = self.dir / "disk"
        self.memory_bytes = MEMORY_BYTES
        # Whether its node sees that as the size of the machine. Otherwise, it knows only `memory-limit`.
        self.knows_memory = False
        # Further variables for its node and for commands.
        self.variables = {}
        self.process = None
        self.supervisor = None
        self.should_run = False
        # Whether its clients may expect service: neither the condition nor a procedure has taken it away.
        self.is_in_service = False
        # Whether the condition only keeps it from its peers. Clients of causal keyspaces may still expect service.
        self.is_cut_off = False
        # Why its node has ended without being told to.
        self.deaths = []
        # When the run has started it after a SIGKILL.
        self.revived_at = []
        # When the run has last started it, and then when it was ready. A restart after a crash does not count.
        self.started_at = 0
        # Whether it is removed from its cluster, so that its node ends by itself.
        self.may_exit = False

        for name in "etc", "disk", "backups":
            (self.dir / name).mkdir(parents=True)
        run(f"mount -t tmpfs -o size={DISK_BYTES},mode=750 tmpfs '{self.disk}'")
        self.mounted = self.disk
        # As with `Type=notify`. The path of a socket must be short.
        self.notices = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.notices.bind(f"/run/{self.name}.notify")
        self.notices.setblocking(False)
        self.has_started = False
        self.set_clock_ahead(0)
        self.set_sync_delay(0)

    def close(self):
        self.stop(signal.SIGKILL)
        self.drop_packets(None)
        os.unlink(self.notices.getsockname())
        self.notices.close()
        run(f"umount --lazy '{self.disk}'")

    def ssh(self, line):
        return run_logged(self.log.parent, f"{self.name}$ {line}", self.command(line))

    def command(self, line):
        mounts = {self.etc: "/etc/quorate", self.mounted: "/var/lib/quorate", self.dir / "backups": "/var/backups/quorate"}
        if self.knows_memory:
            (self.dir / "meminfo").write_text(f"MemTotal: {self.memory_bytes >> 10} kB\n")
            mounts[self.dir / "meminfo"] = "/proc/meminfo"
        setup = "".join(f"mount --bind '{source}' {target}\n" for source, target in mounts.items())
        # The variables of the operator's shell do not reach the machine.
        environment = ["env", "-i", f"PATH={os.environ['PATH']}", *map("=".join, self.variables.items())]
        return ["ip", "netns", "exec", self.name, *environment, "sh", "-ec", f'{setup}eval "$0"', line]

    # The service.

    def start(self):
        """As `systemctl start --no-block quorate`."""
        if self.should_run:
            return
        self.should_run = True
        self.started_at = time.monotonic()
        if self.process and self.process.returncode == -signal.SIGKILL:
            self.revived_at.append(self.started_at)
        self.read_notices()
        self.has_started = False
        self.process = self.spawn()
        self.supervisor = threading.Thread(target=self.supervise, daemon=True)
        self.supervisor.start()

    def stop(self, how=signal.SIGTERM):
        self.is_in_service = False
        self.should_run = False
        if not self.supervisor:
            return
        self.supervisor.join()
        was_running = self.process.poll() is None
        self.process.send_signal(how)

        # As systemd does after `TimeoutStopSec`.
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(90)
        self.process.kill()
        # A node that has only just started does not handle the signal yet.
        if was_running and self.process.wait() not in (0, -how):
            self.deaths.append(f"does not stop cleanly, but with {self.process.returncode}: {last_line(self.log)}")

    def wait_until_started(self):
        """As `systemctl start quorate` does. From then on, its clients must be served."""
        until(f"{self.name} has told systemd that it is ready", lambda: self.has_started)
        self.is_in_service = True

    def read_notices(self):
        with contextlib.suppress(BlockingIOError):
            while True:
                if b"READY=1" in self.notices.recv(4096) and not self.has_started:
                    self.has_started, self.started_at = True, time.monotonic()

    def wait_until_ready(self):
        until(f"{self.name} is ready", self.is_ready)
        self.is_in_service = True

    def is_ready(self):
        try:
            return urllib.request.urlopen(f"http://{self.host}:2381/readyz", timeout=5).status == 200
        except OSError:
            return False

    def memory_limit(self):
        """What a node chooses by itself in a container of this size, and room for its program.

        A node counts the pages of its program, and uses about half of them. Without this room, a debug build would
        have less data than a release build.
        """
        return self.memory_bytes * 3 // 4 + program_bytes() // 2

    def spawn(self):
        (self.etc / "state").mkdir(exist_ok=True)
        variables = {
            "QUORATE_CORES": self.cores,
            "QUORATE_MEMORY_LIMIT": self.memory_limit(),
            "NOTIFY_SOCKET": self.notices.getsockname(),
            "LD_PRELOAD": COMPUTER / "faults.so",
            "CLOCK_OFFSETS_FILE": self.dir / "clock",
            "SYNC_DELAY_FILE": self.dir / "syncs",
        }
        exported = " ".join(f"{name}='{value}'" for name, value in variables.items())
        serve = unit_command(ROOT / "packaging/debian/quorate.service", "ExecStart")
        with self.log.open("a") as log:
            return subprocess.Popen(self.command(f"export {exported}; exec {serve}"), stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def supervise(self):
        """Enforces the memory limit, and restarts the node as `Restart=on-failure` does."""
        while self.should_run:
            time.sleep(0.05)
            self.read_notices()
            if self.resident_bytes() > self.memory_bytes:
                self.process.kill()
                self.process.wait()
                self.deaths.append("runs out of memory")
            elif self.process.poll() is not None and (self.process.returncode or not self.may_exit):
                self.deaths.append(f"exits with {self.process.returncode}: {last_line(self.log)}")
            else:
                continue

            time.sleep(RESTART_S)
            self.process = self.spawn()

    def resident_bytes(self):
        """Without pages of files, which the kernel would drop before it kills."""
        try:
            pages = Path(f"/proc/{self.process.pid}/statm").read_text().split()
        except OSError:
            return 0
        return (int(pages[1]) - int(pages[2])) * os.sysconf("SC_PAGESIZE")

    def disk_bytes(self):
        return shutil.disk_usage(self.disk).used

    def cpu_s(self):
        """0 if its node has ended."""
        try:
            fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        except OSError:
            return 0
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def count_of(self, kind):
        """How many threads (`task`) or open files (`fd`) its node has."""
        return len(os.listdir(f"/proc/{self.process.pid}/{kind}"))

    # Faults.

    def set_clock_ahead(self, wall_s, monotonic_s=0):
        self.write_mapped("clock", struct.pack("qq", int(wall_s * 10**9), int(monotonic_s * 10**9)))

    def set_sync_delay(self, seconds):
        self.write_mapped("syncs", struct.pack("q", int(seconds * 1000)))

    def write_mapped(self, name, content):
        # The file is never truncated, because it is mapped into the node.
        with open(os.open(self.dir / name, os.O_RDWR | os.O_CREAT), "r+b") as file:
            file.write(content)

    def drop_packets(self, rule):
        """Drops the arriving packets that match a rule of nftables. With `None`, it drops none."""
        chain = f"table ip faults {{ chain input {{ type filter hook input priority 0; {rule} drop; }}; }}"
        rules = f"table ip faults; delete table ip faults; {chain if rule else ''}"
        run(["ip", "netns", "exec", self.name, "nft", rules])

    def wipe_disk(self):
        run(f"find '{self.disk}' -mindepth 1 -delete")
