"""Let the hosts of a group with a leader leave, hang and fail in random ways.

Besides the rules of `LeaderChecker`, these must hold:

- After each episode, a member leads without an operator, unless the episode has stopped a majority.
- A planned departure without a fault leaves the group without a leader for at most HANDOVER_S.

python -m tests.support.sim.fleet.leader_seeds --count 300 --jobs 2
python -m tests.support.sim.fleet.leader_seeds --seed 17
"""

import json
from contextlib import suppress
from functools import partial
from random import Random

from steadlib.errors import UnavailableError
from supervisor.base import clock
from tests.support.sim import seed_runner
from tests.support.sim.fleet.checkers import Rule, ViolationError
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.leaders import ROLE, LeaderChecker
from tests.support.sim.fleet.operator import GROUP
from tests.support.sim.fleet.planned_work import find_leader
from tests.support.sim.fleet.seeds import create_directory

MODULE = "tests.support.sim.fleet.leader_seeds"
EPISODES = 3
HANDOVER_S = 4.0  # The test service restarts to become the leader.
FAULT_CHANCE = 0.3


class LeaderScenario:
    def __init__(self, fleet, rng):
        self.fleet, self.rng = fleet, rng
        self._in_power_cut = set()
        fleet.publish("t/web/1", ROLE)
        fleet.load("t/web", strategy="rolling", topology="leader")
        fleet.add_hosts(rng.choice((3, 4, 5)))
        fleet.wait(5)
        assert fleet.hosts[0].stead("lease", "electorate", GROUP, "h1", "h2", "h3").returncode == 0
        self._await_rest()
        self.checker = LeaderChecker(fleet)

    def run(self):
        planned = [self.shrink, self.shrink, self.replace, self.interrupt_spot, self.reboot]
        faults = [self.hang, self.kill, self.cut_off, self.cut_power]
        disasters = [self.terminate_majority, self.stop_majority]
        for episode in self.rng.choices([*planned, *faults, *disasters], k=EPISODES):
            self.fleet.note("scenario", episode.__name__)
            self.checker.longest_gap_s = 0.0
            has_fault = episode in planned and self.rng.random() < FAULT_CHANCE
            if has_fault:
                self.rng.choice(faults)(delay_s=self.rng.uniform(0, 40))
            episode()
            self.fleet.wait(45 if has_fault else 0)
            self._await_rest()
            if episode in planned and not has_fault and self.checker.longest_gap_s > HANDOVER_S:
                gap_s = self.checker.longest_gap_s
                raise ViolationError(Rule.HANDOVER, f"no member has led for {gap_s:.0f} s")
            if len(self.fleet.hosts) < 3:
                self.fleet.add_hosts(self.rng.choice((3, 5)) - len(self.fleet.hosts))
                self._await_rest()

    def _await_rest(self):
        fleet = self.fleet

        def is_at_rest():
            if not all(host.is_up and host.serves() for host in fleet.hosts):
                return False
            statuses = [host.send_command("lease status", group=GROUP) for host in fleet.hosts]
            votes = [row["voted_for"] for status in statuses for row in status["electors"]]
            is_complete = len(fleet.hosts) < 3 or (all(votes) and len(statuses[0]["electors"]) == 3)
            return is_complete and any(host.process().term for host in fleet.hosts)

        if not fleet.wait_for(lambda: not self._is_hanging() and is_at_rest(), 600):
            raise ViolationError(Rule.CONVERGENCE, "the group lacks a leader or a vote")
        fleet.wait(self.rng.uniform(12, 30))

    def _is_hanging(self):
        return any(host.loops[-1].is_hanging for host in self.fleet.hosts)

    def _choose_hosts(self, most):
        return self.rng.sample(self.fleet.hosts, self.rng.randint(1, most))

    # --- Planned departures

    def shrink(self):
        hosts = self._choose_hosts(len(self.fleet.hosts) - 1)
        for host in hosts:
            self.fleet.announce_termination(host)
            self.fleet.wait(self.rng.choice((0.0, 0.0, 3.0, 60.0)))
        self._await_termination(hosts)

    def replace(self):
        fleet, hosts = self.fleet, self._choose_hosts(3)
        fleet.aws.desired_capacity = len(fleet.hosts)
        for host in hosts:
            fleet.announce_termination(host)
        fleet.wait(self.rng.uniform(0, 90))
        fleet.add_hosts(len(hosts))
        self._await_termination(hosts)
        fleet.aws.desired_capacity = 0

    def interrupt_spot(self):
        hosts = self._choose_hosts(1 if len(self.fleet.hosts) < 5 else 2)
        notice = {"action": "terminate", "time": clock.format_timestamp(clock.wall() + 120)}
        for host in hosts:
            self.fleet.aws.instances[host.name].spot_notice = json.dumps(notice)
        self.fleet.wait_for(lambda: not any(host.is_powered for host in hosts), 120)
        for host in hosts:
            self.fleet.lose_host(host)

    def reboot(self):
        for host in self._choose_hosts(3):
            with suppress(UnavailableError):  # A fault has struck this host.
                host.send_command("reserve turns", wait_s=500)
                host.reboot()
                self.fleet.until(f"{host} is off", lambda: not host.is_powered)  # noqa: B023
                self.fleet.until(f"{host} is up", lambda: host.is_up)  # noqa: B023

    def _await_termination(self, hosts):
        def has_left(host):
            return not host.is_powered and host not in self._in_power_cut

        self.fleet.until("the hosts have left", lambda: all(map(has_left, hosts)), within_s=2000)
        for host in hosts:
            self.fleet.lose_host(host)

    # --- Faults of one host, which is the leader half of the time

    def _strike(self, delay_s, fault):
        host = find_leader(self.fleet) if self.rng.random() < 0.5 else self._choose_hosts(1)[0]
        duration_s = self.rng.choice((3.0, 12.0, 20.0, 40.0, 100.0)) * self.rng.uniform(0.8, 1.2)

        def begin():
            if host in self.fleet.hosts and host.is_up:
                fault(host, duration_s)

        self.fleet.world.after(delay_s or 0.0, begin)
        if delay_s is None:
            self.fleet.wait(duration_s + 1)

    def hang(self, delay_s=None):
        self._strike(delay_s, lambda host, duration_s: host.hang_supervisor(duration_s))

    def kill(self, delay_s=None):
        def kill_for(host, duration_s):
            host.loops[-1].restart_s = duration_s
            host.kill_supervisor()

        self._strike(delay_s, kill_for)

    def cut_off(self, delay_s=None):
        def isolate_for(host, duration_s):
            self.fleet.isolate(host)
            self.fleet.world.after(duration_s, self.fleet.heal)

        self._strike(delay_s, isolate_for)

    def cut_power(self, delay_s=None):
        def restore_power(host):
            self._in_power_cut.remove(host)
            if host in self.fleet.hosts and not host.is_powered:
                host.power_on()

        def power_off_for(host, duration_s):
            self._in_power_cut.add(host)
            host.power_off()
            self.fleet.world.after(duration_s, restore_power, host)

        self._strike(delay_s, power_off_for)

    # --- Lost majorities

    def _choose_majority(self):
        status = self.fleet.hosts[0].send_command("lease status", group=GROUP)
        names = self.rng.sample([row["host"].split()[0] for row in status["electors"]], 2)
        return [host for host in self.fleet.hosts if host.name in names]

    def terminate_majority(self):
        for host in self._choose_majority():
            self.fleet.lose_host(host)
            self.fleet.wait(self.rng.uniform(0, 3))
        self.fleet.wait(30)

    def stop_majority(self):
        fleet, lost = self.fleet, self._choose_majority()
        for host in lost:
            host.power_off()
        fleet.wait(self.rng.uniform(8, 60))
        survivor = self.rng.choice([host for host in fleet.hosts if host.is_powered])
        result = survivor.stead("lease", "recover", GROUP, "--yes")
        assert result.returncode == 0, result.stderr
        for host in lost:
            fleet.wait(self.rng.uniform(0, 30))
            host.power_on()


def run_seed(seed):
    """Return the violation, if there is one, and the log."""
    with create_directory() as directory:
        try:
            with simulated_fleet(directory, seed=seed) as fleet:
                LeaderScenario(fleet, Random(f"leaders {seed}")).run()
        except Exception as failure:  # noqa: BLE001  Every failure must name its seed.
            return failure, fleet.log
    return None, fleet.log


describe_failure = partial(seed_runner.describe_failure, MODULE, run_seed)

if __name__ == "__main__":
    seed_runner.run_histories(MODULE, "Let the hosts of a leader leave, hang and fail.", run_seed)
