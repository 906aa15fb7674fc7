"""The newest PostgreSQL on real supervisors, with the faults that a replicated group can meet.

One client on another host writes to whichever member accepts that, and each member's host has a
client of its own, so that both sides of a partition are observed.
"""

import os
import signal
import subprocess
import threading
from contextlib import ExitStack, contextmanager, suppress
from enum import StrEnum

import psutil

from supervisor.base import clock
from tests.support.fleet.namespaces import ip
from tests.support.plans.cluster import Lab
from tests.support.plans.cluster_clients import CLIENT_ERRORS, PostgreSQL
from tests.support.plans.packages import build_server
from tests.support.plans.scaling_cluster import ScalingCluster

VOTER = 2
TIMELINE = "substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)"


class Layout(StrEnum):
    PAIR = "pair"  # Two members, and no other host.
    VOTER = "voter"  # Two members, and a third host that only votes.
    TRIO = "trio"


class FaultCluster(ScalingCluster):
    """`leader` and `standbys` are the roles at the start. `voter` is not among the `hosts`."""

    def __init__(self, base, stack, layout, archives):
        super().__init__(base, stack, archives)
        self.layout, self.voter = layout, None
        self.host_count = 2 if layout is Layout.PAIR else 3
        self.members = range(3 if layout is Layout.TRIO else 2)
        self.local_writes = []  # The start, the end and the timeline of each.

    def list_peers(self, number):
        return [peer for peer in range(self.host_count) if peer != number]

    def boot(self, number):
        ip("link", "set", f"{self.network.mark}v{number}", "up")
        Lab.boot(self, number, "--no-mdns")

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

    def get_path(self, number, name):
        return self.root(number).service(self.name) / name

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

    def control(self, number, action):
        self.run("svc", action, self.name, *(["--wait=0"] if action == "start" else []), on=number)

    def kill_server(self, number):
        with suppress(OSError, ValueError):
            pid = self.get_path(number, "data/pgdata/postmaster.pid").read_text().split()[0]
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

    def freeze(self, number):
        holder = psutil.Process(self.hosts[number].process.pid)
        return self.suspend([holder, *holder.children(recursive=True)])

    def freeze_receiver(self, number):
        (pid,) = self.query(number, "SELECT pid FROM pg_stat_wal_receiver")
        return self.suspend([psutil.Process(pid)])

    @contextmanager
    def isolate(self, number):
        self.network.part([number])
        yield
        self.network.heal()

    @contextmanager
    def close_port(self, number):
        """Drop what other hosts send to a member's server."""
        rule = "type filter hook input priority 0; iifname != lo tcp dport 5432 drop;"
        nft = (*self.network.within(number), "nft")
        subprocess.run([*nft, f"table inet closed {{ chain input {{ {rule} }}; }}"], check=True)
        yield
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

    def restore(self):
        """Start what is off, and require every acknowledged write and one leader at a time."""
        for number in self.members:
            if number not in self.hosts:
                self.boot(number)
        self.verify()
        for began_at, _, timeline in self.local_writes:
            earlier = (other for _, ended_at, other in self.local_writes if ended_at < began_at)
            assert max(earlier, default=timeline) <= timeline, "a former leader has committed"


@contextmanager
def start_fault_cluster(base, layout, *settings, archives=None):
    with ExitStack() as stack:
        lab = FaultCluster(base, stack, layout, archives or build_server("postgresql", "conda"))
        try:
            for number in range(lab.host_count):
                lab.add_host(number)
            passwords = (f"{key}={lab.password}" for key in PostgreSQL.secrets)
            lab.run("config", "apply", lab.group, "listen=*", *settings, *passwords)
            lab.run("lease", "electorate", lab.group, *(f"h{number}" for number in lab.hosts))
            if layout is Layout.VOTER:
                lab.voter = lab.hosts.pop(VOTER)
            for number in lab.hosts:
                lab.load(number)
            lab.until_all("are healthy", lab.is_healthy)
            lab.leader = lab.find_leader()
            lab.standbys = [number for number in lab.members if number != lab.leader]
            lab.until("it has a table", lambda: lab.call_client(lab.leader, "prepare") is None)
            lab.writers.append(threading.Thread(target=lab.run_client, daemon=True))
            lab.writers[-1].start()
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
