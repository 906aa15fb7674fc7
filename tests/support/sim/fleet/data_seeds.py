"""Move, rename, restore and lose a service with data, under faults and with a writing client.

The client writes to every running process, as a stale connection would. The rules are:

- A process starts with every acknowledged write, unless the ring reports a restore. It then has
  every write of some backup.
- Once the faults end, the file applies, or the service waits because its data is really lost.

python -m tests.support.sim.fleet.data_seeds --count 100 --jobs 2
python -m tests.support.sim.fleet.data_seeds --seed 17
"""

from functools import partial
from itertools import count
from random import Random
from unittest.mock import patch

import stead
from hart.toml import dumps
from tests.support.sim import seed_runner
from tests.support.sim.fleet.data_worker import (
    BACKUP_KEY,
    LOCATION,
    get_data_dir,
    list_data,
)
from tests.support.sim.fleet.file_scenario import cause_fault
from tests.support.sim.fleet.fleet import RING, simulated_fleet
from tests.support.sim.fleet.seeds import create_directory

MODULE = "tests.support.sim.fleet.data_seeds"
NAMES = ("files", "media")
WRITE_INTERVAL_S = 1.0
EPISODES = 3
# The ways in which a file can give a service its only host.
LAYOUTS = ("plain", "role table", "environment")


class DataScenario:
    """`expected` has the writes that the next process must find."""

    def __init__(self, fleet, worker, rng, layout):
        self.layout = layout
        self.fleet, self.worker, self.rng = fleet, worker, rng
        self.has_backups, self.name, self.crashes = rng.random() < 0.7, NAMES[0], False
        self.expected, self.may_lose_writes = set(), False
        self._numbers, self._former_name = count(), ""
        fleet.publish("t/files/1")
        self.owner = fleet.add_hosts(3)[0]
        fleet.on_start.append(self._check_start)
        fleet.wait(5)

    def run(self):
        self.apply_until_done()
        self._write()
        self.fleet.wait(30)
        episodes = [self.move, self.move, self.move_and_revert, self.move_in_vain]
        episodes += [self.rename, self.rename_in_vain, self.lose_owner, self.restore]
        for episode in self.rng.choices(episodes, k=EPISODES):
            self.fleet.note("scenario", episode.__name__)
            episode()
            self.apply_until_done()
            self.fleet.wait(20)
            running = self._list_processes()
            assert running == [(self.owner, self.name)], running
            assert self.expected <= list_data(self.owner, self.name)

    # --- The client

    def _list_processes(self):
        return [(host, name) for host in self.fleet.hosts for name in NAMES if host.serves(name)]

    def _write(self):
        for host, name in self._list_processes():
            number = str(next(self._numbers))
            (get_data_dir(host, name) / number).touch()
            self.expected.add(number)
        self.fleet.world.after(WRITE_INTERVAL_S, self._write)

    def _check_start(self, process):
        host = next(host for host in self.fleet.hosts if host.name == process.host)
        found = list_data(host, process.service)
        if self.expected <= found:
            return
        saved = [item.names for backups in self.worker.backups.values() for item in backups]
        is_restored = (found and found in saved) or not self.has_backups
        if self.may_lose_writes and is_restored:
            self.expected, self.may_lose_writes = set(found), False
        else:
            missing = sorted(self.expected - found, key=int)
            self.fleet.fail(AssertionError(f"{host} starts without the writes {missing}"))

    # --- Commands

    def render(self):
        service = {"ident": "t/files", "roles": ["data"], "update": {"min_healthy_time": "2s"}}
        if self._former_name:
            service["data-from"] = self._former_name
        hosts = {host.name: ["data"] * (host is self.owner) for host in self.fleet.hosts}
        document = {
            "fleet": {"name": RING, **({"backup-to": LOCATION} if self.has_backups else {})},
            "hosts": hosts,
            "service": {self.name: service},
            "config": {f"{self.name}.default": {"crash": self.crashes}},
        }
        if self.layout == "role table":
            document["role"] = {"data": {}}
        if self.layout == "environment":
            document["hosts"] = {"production": ["data"]}
            document["environments"] = {"staging": {"fleet": document["fleet"], "hosts": hosts}}
            document["fleet"] = {"name": "production"}
        return dumps(document)

    def command(self, host, *arguments, stdin=""):
        self.fleet.note("operator", f"runs {arguments} on {host}")
        result = host.stead(*arguments, stdin=stdin)
        self.fleet.write_log("operator", f"| {result.returncode}\n{result.stdout}{result.stderr}")
        self.fleet.wait(0.0)  # This raises a violation that the command has caught.
        return result.returncode

    def apply(self, *options):
        """Apply on each host in turn, because only a reader can pass the backup key on."""
        if self.layout == "environment":
            options += ("--env=staging",)
        for host in self.fleet.hosts:
            code = self.command(host, "apply", "-", "--yes", *options, stdin=self.render())
            if code != 8:
                break
        return code

    def apply_until_done(self):
        fleet = self.fleet
        fleet.until("all hosts are up", lambda: all(host.is_up for host in fleet.hosts))
        fleet.wait(15)
        # An earlier attempt may be about to fail because of a fault.
        assert any(self.apply("--retry") == 0 for _ in range(3))

    def disturb(self):
        for _ in range(self.rng.randint(0, 3)):
            self.fleet.wait(15 * self.rng.random() ** 2)
            cause_fault(self.fleet, self.rng)

    def _choose_other_host(self):
        return self.rng.choice([host for host in self.fleet.hosts if host is not self.owner])

    # --- Episodes

    def move(self):
        self.owner = self._choose_other_host()
        assert self.apply("--wait=0") == 0
        self.disturb()

    def move_and_revert(self):
        former, self.owner = self.owner, self._choose_other_host()
        assert self.apply("--wait=0") == 0
        self.fleet.wait(20 * self.rng.random())
        self.owner = former
        self.apply("--wait=0")
        self.disturb()

    def move_in_vain(self):
        former, self.owner, self.crashes = self.owner, self._choose_other_host(), True
        assert self.apply() == 11
        self.owner, self.crashes = self.rng.choice((former, self.owner)), False

    def rename(self):
        self._former_name, self.name = self.name, NAMES[self.name == NAMES[0]]
        self.owner = self.rng.choice(self.fleet.hosts)
        assert self.apply("--wait=0") == 0
        self.disturb()

    def rename_in_vain(self):
        former = self.owner, self.name
        self._former_name, self.name = self.name, NAMES[self.name == NAMES[0]]
        self.owner, self.crashes = self.rng.choice(self.fleet.hosts), True
        assert self.apply() == 11
        assert self._list_processes() == [former]
        self.crashes = False

    def lose_owner(self):
        self.fleet.lose_host(self.owner)
        self.owner = self.fleet.add_host()
        self.fleet.wait(60)
        self.may_lose_writes = self.has_backups
        if self.has_backups:
            assert self.apply("--wait=0") == 0
            self.disturb()
            return
        assert self.apply() == 7
        assert not self._list_processes()
        self.may_lose_writes = True
        assert self.command(self.owner, "svc", "accept-data", self.name) == 0

    def restore(self):
        self.may_lose_writes = True
        fault_s = 10 * self.rng.random()
        self.fleet.world.after(fault_s, self.owner.kill_supervisor)
        self.command(self.owner, "fleet", "restore", "--yes")
        self.fleet.wait(60)
        self.may_lose_writes = False


def run_seed(seed):
    """Return the violation, if there is one, and the log."""
    main = stead.main

    def run_with_key(arguments):
        with patch.dict("os.environ", BACKUP_KEY):
            return main(arguments)

    with create_directory() as directory, patch.object(stead, "main", run_with_key):
        try:
            with simulated_fleet(directory, seed=seed) as fleet:
                layout = LAYOUTS[seed % len(LAYOUTS)]
                DataScenario(fleet, fleet.data_worker, Random(f"data {seed}"), layout).run()
        except Exception as failure:  # noqa: BLE001  Every failure must name its seed.
            return failure, fleet.log
    return None, fleet.log


describe_failure = partial(seed_runner.describe_failure, MODULE, run_seed)

if __name__ == "__main__":
    seed_runner.run_histories(MODULE, "Move and lose a service's data, under faults.", run_seed)
