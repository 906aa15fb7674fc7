"""A three-host cluster of a program from `plans/`, with a continuously writing client per host."""

import os
import shutil
import signal
import subprocess
import threading
from contextlib import ExitStack, contextmanager, suppress
from itertools import count
from pathlib import Path

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from steadlib.errors import SteadError
from tests.support.builder.workshop import Workshop
from tests.support.fleet.demo_stages import stead
from tests.support.fleet.namespaces import network
from tests.support.network_isolation import entered, loopback_only
from tests.support.plans.cluster_clients import CLIENT_ERRORS
from tests.support.plans.packages import (
    build_plan,
    install_archives,
)
from tests.support.plans.unprivileged_user import get_unprivileged_prefix
from tests.support.supervisor.real_supervisor import run_supervisor
from tests.support.waiting import NOT_READY, until

RING_KEY = generate_ring_key("prod", "20260101000000")
DEADLINE_S = 240  # One step can include several elections or restarts.


class Lab:
    """A service group. `hosts` maps the number of each running host to its supervisor."""

    deadline_s = DEADLINE_S

    def __init__(self, program, base, stack, host_count=4, archives=None):
        self.program, self.base, self.stack = program, base, stack
        self.name, self.group = program.name, f"{program.name}.default"
        self.archives, self.keys = archives or build_plan(self.name), Workshop(base).keys
        stack.enter_context(loopback_only())
        self.network = stack.enter_context(network(host_count))
        self.hosts, self.writers, self.cluster_ids = {}, [], set()
        self.password = "first"
        self.numbers, self.acknowledged = count(), []
        self.is_over = threading.Event()

    def root(self, number):
        return Root(self.base / f"h{number}")

    def add_host(self, number):
        root = self.root(number)
        self.first_release = install_archives(self.archives, root, self.keys).ident
        KeyCache(root.keys).store(RING_KEY)
        self.boot(number)
        self.writers.append(threading.Thread(target=self.write, args=(number,), daemon=True))
        self.writers[-1].start()
        self.until_all("see each other", self.sees_all_hosts)

    def sees_all_hosts(self, number):
        return self.hosts[number].send_command("ring status")["counts"]["alive"] == len(self.hosts)

    def list_peers(self, number):
        return [peer for peer in range(3) if peer != number]

    def boot(self, number, *extra_options, **settings):
        address = self.network.address
        options = [f"--peer={address(peer)}:9638" for peer in self.list_peers(number)]
        options += [f"--listen-gossip={address(number)}:9638", "--ring=prod", "--http-disable"]
        options += [f"--sys-ip-address={address(number)}", f"--hostname=h{number}"]
        # These are the defaults, which `run_supervisor` shortens.
        options += ["--service-min-backoff-period=1", "--service-max-backoff-period=60"]
        within = (*self.network.within(number), *get_unprivileged_prefix())
        self.hosts[number] = self.stack.enter_context(
            run_supervisor(self.root(number), *options, *extra_options, within=within, **settings)
        )

    def crash(self, number):
        """Kill every process of a host."""

        def kill_processes():
            command = ["ip", "netns", "pids", self.network.space(number)]
            pids = set(map(int, subprocess.check_output(command).split())) - {os.getpid()}
            for signal_number in (signal.SIGSTOP, signal.SIGKILL):
                for pid in pids:
                    with suppress(ProcessLookupError):
                        os.kill(pid, signal_number)
            return not pids

        until("the host has no processes", kill_processes)
        self.hosts.pop(number).process.wait()

    @contextmanager
    def block_replication(self, leader, followers):
        """Drop what these followers send to a PostgreSQL leader. The ring and clients work."""
        sources = ", ".join(map(self.network.address, followers))
        rule = f"type filter hook input priority 0; ip saddr {{ {sources} }} tcp dport 5432 drop;"
        nft = (*self.network.within(leader), "nft")
        subprocess.run([*nft, f"table inet test {{ chain input {{ {rule} }}; }}"], check=True)
        yield
        subprocess.run([*nft, "delete table inet test"], check=True)

    def run(self, *arguments, on=None, stdin="", code=0, **environ):
        root = self.root(min(self.hosts) if on is None else on)
        result = stead(*arguments, env={"STEAD_ROOT": str(root.path), **environ}, stdin=stdin)
        assert result.code == code, f"{arguments}: {result}\n{self.describe()}"
        return result.out.strip()

    def load(self, number, *options):
        policy = ("--strategy=rolling", "--min-healthy-time=5s")
        topology = f"--topology={self.program.topology}"
        self.run("svc", "load", f"acme/{self.name}", *policy, topology, *options, on=number)

    def set_secret(self, key, *options):
        self.run("config", "apply", "--secret", self.group, key, *options, stdin=self.password)

    def install_release(self, year, run_hook=""):
        """Install a copy of the first release on the hosts that lack it, and return its ident."""
        ident = f"{str(self.first_release).rpartition('/')[0]}/{year}0101000000"
        for host in self.hosts.values():
            path = host.root.path / "pkgs" / ident
            if not path.exists():
                shutil.copytree(host.root.package(self.first_release), path, symlinks=True)
                (path / "IDENT").write_text(f"{ident}\n")
                if run_hook:
                    (path / "hooks/run").write_text(run_hook)
        return ident

    def service_status(self, number):
        return self.hosts[number].service_status(self.name)

    def read_log(self, number, hook):
        return (self.root(number).service(self.name) / f"logs/{hook}.log").read_text()

    def count_starts(self):
        return {number: host.log().count(": spawning: ") for number, host in self.hosts.items()}

    @contextmanager
    def connect(self, number):
        with entered(Path("/run/netns", self.network.space(number))):
            yield self.program(self.network.address(number), self.password)

    def call_client(self, number, method, *arguments):
        with self.connect(number) as client:
            return getattr(client, method)(*arguments)

    def write(self, number):
        """Write to one member from its own host, so that both sides of a partition have clients."""
        while not self.is_over.wait(0.5):
            with self.connect(number) as client, suppress(*CLIENT_ERRORS):
                while not self.is_over.wait(0.3):
                    value = next(self.numbers)
                    client.write(value)
                    self.acknowledged.append(value)

    def describe(self):
        return "\n".join(f"h{n}:\n{host.log()[-4000:]}" for n, host in self.hosts.items())

    def until(self, what, check):
        errors = (*NOT_READY, *CLIENT_ERRORS, SteadError)
        return until(
            what,
            check,
            within_s=self.deadline_s,
            retry_on=errors,
            interval_s=0.5,
            details=self.describe,
        )

    def until_all(self, what, check):
        self.until(f"all hosts {what}", lambda: all(map(check, self.hosts)))

    def is_healthy(self, number):
        row = self.service_status(number)
        return (row["state"], row["health"]) == ("ready", "healthy")

    def find_leader(self):
        def find():
            (leader,) = (number for number in self.hosts if self.call_client(number, "is_leader"))
            return [leader]

        return self.until("exactly one member leads", find)[0]

    def wait_for_writes(self):
        target = len(self.acknowledged) + 6  # This exceeds the number of writes in flight.
        self.until("writes are acknowledged", lambda: len(self.acknowledged) >= target)

    def verify(self):
        """Require the original cluster, on exactly these hosts, with every acknowledged write."""
        self.until_all("are healthy", self.is_healthy)
        self.wait_for_writes()
        expected = set(self.acknowledged)

        def has_all_writes(number):
            self.cluster_ids.add(self.call_client(number, "identify_cluster"))
            missing = expected - self.call_client(number, "read")
            assert not missing, f"h{number} lacks {sorted(missing)}"
            return True

        self.until_all("have every write", has_all_writes)
        assert len(self.cluster_ids) == 1
        addresses = sorted(map(self.network.address, self.hosts))
        self.until(
            "the hosts are the replicas",
            lambda: sorted(self.call_client(self.find_leader(), "list_replicas")) == addresses,
        )


@contextmanager
def start_cluster(program, base):
    """Create a cluster as the plan's README does."""
    with ExitStack() as stack:
        lab = Lab(program, base, stack)
        try:
            for number in range(3):
                lab.add_host(number)
            if program.settings:
                lab.run("config", "apply", lab.group, *program.settings)
            for key in (*program.secrets, *program.fixed_secrets):
                lab.set_secret(key, "--for=h0,h1,h2")
            if program.topology == "leader":
                lab.run("lease", "electorate", lab.group, "h0", "h1", "h2")
            for number in lab.hosts:
                lab.load(number)
            lab.until_all("are healthy", lab.is_healthy)
            first = lab.find_leader() if program.topology == "leader" else 0
            lab.until("the client has logged in", lambda: lab.call_client(first, "prepare") is None)
            lab.verify()
            yield lab
        finally:
            lab.is_over.set()
            for number in list(lab.hosts):
                lab.crash(number)
            for writer in lab.writers:
                writer.join()
