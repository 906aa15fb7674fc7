"""The newest PostgreSQL on hosts in network namespaces, with the faults that a group can meet.

One client on another host writes to whichever member accepts that, and each member's host has a
client of its own, so that both sides of a partition are observed.
"""

import os
import select
import signal
import subprocess
import threading
from abc import ABC, abstractmethod
from contextlib import ExitStack, closing, contextmanager, suppress
from enum import StrEnum

import psutil
import psycopg

from supervisor.base import clock
from tests.support.fleet.namespaces import ip
from tests.support.plans.cluster import Lab
from tests.support.plans.cluster_clients import CLIENT_ERRORS, PostgreSQL
from tests.support.plans.packages import build_server
from tests.support.plans.scaling_cluster import INTERVAL_S, ScalingCluster

VOTER = 2
RESPONSE_TIMEOUT_S = 2  # This equals the client's connection timeout.
TIMELINE = "substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)"


class Layout(StrEnum):
    PAIR = "pair"  # Two members, and no other host.
    VOTER = "voter"  # Two members, and a third host that only votes.
    TRIO = "trio"


def execute_with_timeout(connection, statement):
    """Execute a statement, and give up on a silent server. A frozen one keeps its connections."""
    raw = connection.pgconn
    raw.send_query(statement.encode())
    while True:
        while raw.is_busy():
            if not select.select([raw.socket], [], [], RESPONSE_TIMEOUT_S)[0]:
                raise psycopg.OperationalError("The server has not responded.")
            raw.consume_input()
        if (result := raw.get_result()) is None:
            return
        if result.status != psycopg.pq.ExecStatus.COMMAND_OK:
            raise psycopg.OperationalError(result.get_error_message())


class FaultCluster(ScalingCluster, ABC):
    """The hosts, clients and faults. A subclass adds the program that supervises PostgreSQL.

    `leader` and `standbys` are the roles before a scenario. `voter` is not among the `hosts`.
    """

    def __init__(self, base, stack, layout, archives):
        super().__init__(base, stack, archives)
        self.layout, self.voter = layout, None
        self.host_count = 2 if layout is Layout.PAIR else 3
        self.members = range(3 if layout is Layout.TRIO else 2)
        self.local_writes = []  # The start, the end and the timeline of each.

    @classmethod
    @contextmanager
    def start(cls, base, layout, *settings, archives=None):
        with ExitStack() as stack:
            lab = cls(base, stack, layout, archives or build_server("postgresql", "conda"))
            try:
                lab.create(*settings)
                lab.until_all("are healthy", lab.is_healthy)
                lab.read_roles()
                lab.until("it has a table", lambda: lab.call_client(lab.leader, "prepare") is None)
                lab.start_writer(lab.run_client)
                lab.verify()
                yield lab
            finally:
                lab.is_over.set()
                if lab.voter is not None:
                    lab.power_off_voter()
                for number in list(lab.hosts):
                    lab.crash(number)
                for writer in lab.writers:
                    writer.join()

    # What differs between the supervising programs

    @abstractmethod
    def create(self, *settings):
        """Boot all hosts, and start the members and their local clients."""

    @abstractmethod
    def start_programs(self, number):
        """Start what a host runs when it boots, and add it to `hosts`."""

    @abstractmethod
    def get_data(self, number):
        """Return a member's data directory."""

    @abstractmethod
    def is_healthy(self, number): ...

    @abstractmethod
    def await_synchronous(self):
        """Wait until all standbys stream, and a failover is possible without a loss."""

    @abstractmethod
    def control(self, number, action):
        """Apply "stop", "start" or "restart" to a member. Its host keeps voting."""

    @abstractmethod
    def unload(self, number):
        """Remove a member from the group. `load` adds it again."""

    @abstractmethod
    def step_down(self, *, wait=True): ...

    @abstractmethod
    def confirm_loss(self):
        """Let a remaining member lead, although it may lack commits."""

    @abstractmethod
    def set_limit(self, name, value):
        """Change a parameter that requires a restart, and wait until the leader uses it."""

    @abstractmethod
    def find_supervisor(self, number):
        """Return the process that supervises a member's server."""

    @abstractmethod
    def kill_supervisor(self, number):
        """Kill that process, which is then started again."""

    # Hosts and clients

    def boot(self, number):
        ip("link", "set", f"{self.network.mark}v{number}", "up")
        self.start_programs(number)
        self.booted_at = clock.now()

    def boot_members(self):
        for number in self.members:
            if number not in self.hosts:
                self.boot(number)

    def read_roles(self):
        self.leader = self.find_leader()
        self.standbys = [number for number in self.members if number != self.leader]

    def start_writer(self, target, *arguments):
        self.writers.append(threading.Thread(target=target, args=arguments, daemon=True))
        self.writers[-1].start()

    def _write_until_failure(self, connection):
        with closing(connection):  # A rollback would wait for the abandoned statement.
            while not self.is_over.wait(INTERVAL_S):
                number = next(self.numbers)
                execute_with_timeout(connection, f"INSERT INTO numbers VALUES ({number})")
                self.acknowledged.append(number)
                self.writes.append((clock.now(), number, connection.info.host))

    def write(self, number):
        while not self.is_over.wait(0.3):
            value, began_at = next(self.numbers), clock.now()
            with suppress(*CLIENT_ERRORS):
                (timeline,) = self.query(
                    number, f"INSERT INTO numbers VALUES ({value}) RETURNING {TIMELINE}"
                )
                self.local_writes.append((began_at, clock.now(), timeline))
                self.acknowledged.append(value)

    def query(self, number, statement):
        return self.call_client(number, "query", statement)

    # Faults

    def power_off(self, *numbers):
        """Kill the hosts without a word to their peers."""
        for number in numbers:
            ip("link", "set", f"{self.network.mark}v{number}", "down")
        for number in numbers:
            self.crash(number)

    def power_off_voter(self):
        self.hosts[VOTER], self.voter = self.voter, None
        self.power_off(VOTER)

    def reboot(self, number):
        self.hosts[number].stop()
        self.power_off(number)
        self.pass_time(10)
        self.boot(number)

    def kill_server(self, number):
        with suppress(OSError, ValueError):
            pid = (self.get_data(number) / "postmaster.pid").read_text().split()[0]
            os.kill(int(pid), signal.SIGKILL)

    @contextmanager
    def suspend(self, processes):
        for process in processes:
            with suppress(psutil.NoSuchProcess):
                process.suspend()
        try:
            yield
        finally:
            for process in processes:
                with suppress(psutil.NoSuchProcess):
                    process.resume()

    @contextmanager
    def freeze(self, number):
        """Suspend every process of a host."""
        command, frozen = ["ip", "netns", "pids", self.network.space(number)], set()
        with ExitStack() as stack:
            while pids := set(map(int, subprocess.check_output(command).split())) - frozen:
                for pid in pids:
                    with suppress(psutil.NoSuchProcess):
                        stack.enter_context(self.suspend([psutil.Process(pid)]))
                frozen |= pids
            yield

    def freeze_receiver(self, number):
        (pid,) = self.query(number, "SELECT pid FROM pg_stat_wal_receiver")
        return self.suspend([psutil.Process(pid)])

    @contextmanager
    def isolate(self, number):
        self.network.part([number])
        try:
            yield
        finally:
            self.network.heal()

    @contextmanager
    def close_port(self, number):
        """Drop what other hosts send to a member's server."""
        rule = "type filter hook input priority 0; iifname != lo tcp dport 5432 drop;"
        nft = (*self.network.within(number), "nft")
        subprocess.run([*nft, f"table inet closed {{ chain input {{ {rule} }}; }}"], check=True)
        try:
            yield
        finally:
            subprocess.run([*nft, "delete table inet closed"], check=True)

    # Observations

    def pass_time(self, seconds):
        self.is_over.wait(seconds)

    def await_client(self):
        """Wait until the client on the other host writes again."""
        target = len(self.writes) + 3
        self.until("the client writes", lambda: len(self.writes) >= target)

    def require_no_writes(self, seconds):
        self.pass_time(3)  # A write may have been under way.
        count = len(self.acknowledged)
        self.pass_time(seconds)
        assert len(self.acknowledged) == count, self.describe()

    def restore(self):
        """Start what is off, and require every acknowledged write and one leader at a time."""
        self.boot_members()
        self.verify()
        for began_at, _, timeline in self.local_writes:
            earlier = (other for _, ended_at, other in self.local_writes if ended_at < began_at)
            assert max(earlier, default=timeline) <= timeline, "a former leader has committed"


class SteadCluster(FaultCluster):
    """The plan from plans/postgresql on real supervisors."""

    def create(self, *settings):
        for number in range(self.host_count):
            self.add_host(number)
        passwords = (f"{key}={self.password}" for key in PostgreSQL.secrets)
        self.run("config", "apply", self.group, "listen=*", *settings, *passwords)
        self.run("lease", "electorate", self.group, *(f"h{number}" for number in self.hosts))
        if self.layout is Layout.VOTER:
            self.voter = self.hosts.pop(VOTER)
        for number in self.hosts:
            self.load(number)

    def list_peers(self, number):
        return [peer for peer in range(self.host_count) if peer != number]

    def start_programs(self, number, *options):
        Lab.boot(self, number, "--no-mdns", *options)

    def get_path(self, number, name):
        return self.root(number).service(self.name) / name

    def get_data(self, number):
        return self.get_path(number, "data/pgdata")

    def is_healthy(self, number):
        return Lab.is_healthy(self, number)

    def control(self, number, action):
        self.run("svc", action, self.name, *(["--wait=0"] if action == "start" else []), on=number)

    def unload(self, number):
        self.run("svc", "unload", self.name, on=number)

    def step_down(self, *, wait=True):
        self.run("lease", "step-down", self.group, *([] if wait else ["--wait=0"]))

    def confirm_loss(self):
        self.run("lease", "recover", self.group, "--yes")

    def set_limit(self, name, value):
        self.run("config", "apply", self.group, f"settings.{name}={value}", "--wait=200")

    def find_supervisor(self, number):
        return psutil.Process(self.hosts[number].send_command("sup status")["pid"])

    def kill_supervisor(self, number):
        self.find_supervisor(number).kill()

    def await_synchronous(self):
        def is_recorded():
            note = self.get_path(self.find_leader(), "var/leader-note").read_text()
            lines = dict(line.split("=") for line in note.splitlines()[1:])
            return lines.get("copies") == "2" and len(lines["successors"].split()) == len(
                self.hosts
            )

        self.until("all standbys may take over", is_recorded)

    def describe(self):
        logs = [
            f"h{number} {hook}:\n{path.read_text()[-1200:]}"
            for number in self.members
            for hook in ("post-run", "reconfigure", "probe", "run")
            if (path := self.get_path(number, f"logs/{hook}.log")).exists()
        ]
        return "\n".join([super().describe(), *logs])
