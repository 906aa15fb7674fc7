"""Restore two services, and perhaps their release, with one fault at a random moment.

`web` has uploads and binds `db`, and `worker` binds both. Only the release of `web` changes, and
either client may fail with the restored data. The rules are:

- In the end, everything is restored, or everything is as before.
- If the application fails with the restored data and nothing else does, everything is as before.
- The later release never starts with the data that was restored for the earlier one, unless the
  restore is failing.

python -m tests.support.sim.fleet.restore_seeds --count 100 --jobs 2
python -m tests.support.sim.fleet.restore_seeds --seed 17
"""

import asyncio
import os
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from random import Random
from unittest.mock import patch

import stead
from hart.toml import dumps
from stead.clones import run_git
from tests.support.sim import seed_runner
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.data_worker import BACKUP_KEY, LOCATION, get_data_dir, list_data
from tests.support.sim.fleet.fleet import RING, simulated_fleet
from tests.support.sim.fleet.fleet_files import create_token
from tests.support.sim.fleet.seeds import create_directory
from tests.support.sim.fleet.service import DEFAULTS
from tests.support.supervisor.simulated_programs import fails

MODULE = "tests.support.sim.fleet.restore_seeds"
HOOK = {"hooks/release": "#!/bin/sh\ntrue\n"}
EARLIER, LATER = frozenset({"1"}), frozenset({"1", "2"})
FAULTS = ("none", "kill command", "kill supervisor", "reboot", "isolate", "long outage", "lose")
FAULT_WITHIN_S = 25.0
SETTLE_S = 900.0


class Shop:
    """A fleet whose backups have EARLIER and `releases[0]`, and which now has the later ones."""

    def __init__(self, fleet, directory, environ):
        self.fleet, self.path = fleet, directory / "repository/fleet.toml"
        environ |= BACKUP_KEY
        self.releases = [fleet.publish(f"t/web/{n}", HOOK, channel="unstable") for n in (1, 2)]
        fleet.publish("t/db/1", {"default.toml": DEFAULTS.replace("8080", "5432")})
        worker = {
            "default.toml": DEFAULTS.replace("8080", "81"),
            "BINDS_OPTIONAL": "db=port\nweb=port\n",
        }
        fleet.publish("t/worker/1", worker | HOOK)
        self.client, self.web, self.db = fleet.add_hosts(3)
        fleet.wait(5)
        create_token(fleet, environ)
        self.rejecter = ""  # The service whose release hook fails with the restored data.
        self.migrations = []  # The moments at which the later release has met the earlier data.
        self.path.parent.mkdir()
        run_git(self.path.parent, "init")
        self._deploy(self.releases[0], "1")
        run(self.client, "fleet", "backup")
        fleet.wait(5)
        self._deploy(self.releases[1], "2")
        fleet.on_start.append(self._note_start)

    def _deploy(self, release, write):
        self.apply(release)
        (get_data_dir(self.db, "db") / write).touch()
        (get_data_dir(self.web, "web") / write).touch()
        self.fleet.wait(20)

    def apply(self, release, *options):
        update = {"min_healthy_time": "2s"}
        services = {
            "db": {"ident": "t/db", "roles": ["db"]},
            "web": {"ident": release, "roles": ["web"], "binds": ["db:db.default"]},
            "worker": {
                "ident": "t/worker",
                "roles": ["worker"],
                "binds": ["db:db.default", "web:web.default"],
            },
        }
        hosts = {self.client.name: ["worker"], self.web.name: ["web"], self.db.name: ["db"]}
        document = {
            "fleet": {"name": RING, "backup-to": LOCATION},
            "hosts": hosts,
            "service": {name: table | {"update": update} for name, table in services.items()},
        }
        self.path.write_text(dumps(document))
        author = ("-c", "user.name=Ann", "-c", "user.email=ann@example.org")
        run_git(self.path.parent, "add", ".")
        run_git(self.path.parent, *author, "commit", "--allow-empty", "-m", "edit")
        run(self.client, "apply", str(self.path), "--yes", *options)

    def _note_start(self, process):
        has_earlier_data = list_data(self.db, "db") == EARLIER
        if process.service == "db" and self.rejecter:
            host = self.web if self.rejecter == "web" else self.client
            host.holder.clear_override(self.rejecter, "release")
            if has_earlier_data:
                host.stub_hook(self.rejecter, "release", fails(1, "no such table"))
        if has_earlier_data and process.config.get("release") == self.releases[1]:
            self.migrations.append(self.fleet.now)

    def repair(self):
        self.rejecter = ""
        self.web.holder.clear_override("web", "release")
        self.client.holder.clear_override("worker", "release")

    def restore(self, *options, with_release=False):
        """Run the command on the database's host, and return its result."""
        revision = self.client.send_command("fleet state")["history"][-1]
        moment = f"--at={format_moment(revision['at'])}"
        choice = f"--before-release={revision['revision']}" if with_release else moment
        services = ("--service=db", "--service=web")
        result = self.db.stead(
            "--env", str(self.path), "restore", choice, *services, "--yes", *options
        )
        self.fleet.write_log("operator", f"| {result.returncode}\n{result.stdout}{result.stderr}")
        return result

    def read_state(self):
        """Return the data of both services and the release, or None unless all of them serve."""
        running = ((self.db, "db"), (self.web, "web"), (self.client, "worker"))
        if not all(host.is_up and host.serves(name) for host, name in running):
            return None
        release = self.web.process("web").config["release"]
        return list_data(self.db, "db"), list_data(self.web, "web"), release

    @property
    def as_before(self):
        return LATER, LATER, self.releases[1]

    def restored(self, *, with_release):
        return EARLIER, EARLIER, self.releases[not with_release]


def format_moment(moment):
    return datetime.fromtimestamp(moment, UTC).isoformat()


class RestoreScenario:
    def __init__(self, shop, rng):
        self.shop, self.fleet, self.rng = shop, shop.fleet, rng
        self.with_release = rng.random() < 0.5
        rejects_data = rng.random() < 0.3
        self.fault = rng.choice(FAULTS)
        self.victim = rng.choice((shop.db, shop.web, shop.client))
        if rejects_data:
            shop.rejecter = rng.choice(("web", "worker"))
        self._requests = []

    def run(self):
        shop, fleet = self.shop, self.fleet
        run(shop.client, "fleet", "backup")  # A lost host returns with this data.
        fault_s = FAULT_WITHIN_S * self.rng.random()
        fleet.note(
            "scenario",
            f"{self.fault} on {self.victim} after {fault_s:.1f} s; release: {self.with_release}; "
            f"rejects: {shop.rejecter or None}",
        )
        fleet.world.after(fault_s, self._cause_fault)
        run_request = shop.db._run
        with (
            patch.object(shop.db, "_run", lambda work: run_request(self._record(work))),
            suppress(asyncio.CancelledError),
        ):
            code = shop.restore(with_release=self.with_release).returncode
            assert code or shop.read_state() in (
                None,
                shop.restored(with_release=self.with_release),
            )
        fleet.wait(FAULT_WITHIN_S)
        if self.fault == "lose":
            self._replace_victim()
        self._check_outcome()

    async def _record(self, work):
        self._requests.append(asyncio.current_task())
        return await work

    def _cause_fault(self):
        fleet, victim = self.fleet, self.victim
        match self.fault:
            case "kill command":
                for request in self._requests:
                    request.cancel()
            case "kill supervisor":
                victim.kill_supervisor()
            case "reboot" | "long outage":
                victim.power_off()
                fleet.world.after(15 if self.fault == "reboot" else 400, victim.power_on)
            case "isolate":
                fleet.isolate(victim)
                fleet.world.after(self.rng.choice((10, 120)), fleet.heal)
            case "lose":
                victim.power_off()

    def _replace_victim(self):
        shop, fleet = self.shop, self.fleet
        fleet.lose_host(self.victim)
        fleet.wait(SETTLE_S)
        role = next(name for name in ("db", "web", "client") if getattr(shop, name) is self.victim)
        setattr(shop, role, fleet.add_host())
        fleet.wait(10)
        shop.repair()
        survivor = shop.web if role == "db" else shop.db
        is_restored = list_data(survivor, "web" if role == "db" else "db") == EARLIER
        # The operator commits the release that belongs to the outcome.
        shop.apply(shop.releases[not (is_restored and self.with_release)], "--retry")

    def _check_outcome(self):
        shop, fleet = self.shop, self.fleet
        outcomes = [shop.as_before, shop.restored(with_release=self.with_release)]
        is_undisturbed = self.fault in ("none", "kill command")
        if shop.rejecter and is_undisturbed:
            outcomes.pop()
        fleet.wait(60 if is_undisturbed else SETTLE_S / 2)
        if shop.rejecter and not is_undisturbed:
            # A lead that has failed returns nothing, so the operator repairs the application.
            shop.repair()
        fleet.wait_for(lambda: shop.read_state() in outcomes, SETTLE_S)
        assert shop.read_state() in outcomes, shop.read_state()
        state = shop.read_state()
        fleet.wait(60)
        assert shop.read_state() == state, shop.read_state()
        if self.with_release and state != shop.as_before and self.fault != "lose":
            assert not shop.migrations, shop.migrations


def run_seed(seed):
    """Return the violation, if there is one, and the log."""
    environ, main = {}, stead.main

    def run_with_variables(arguments):
        os.environ.update(environ)
        return main(arguments)

    with create_directory() as directory, patch.object(stead, "main", run_with_variables):
        try:
            with simulated_fleet(directory, seed=seed) as fleet:
                RestoreScenario(Shop(fleet, directory, environ), Random(f"restore {seed}")).run()
        except Exception as failure:  # noqa: BLE001  Every failure must name its seed.
            return failure, fleet.log
    return None, fleet.log


describe_failure = partial(seed_runner.describe_failure, MODULE, run_seed)

if __name__ == "__main__":
    seed_runner.run_histories(MODULE, "Restore several services, under faults.", run_seed)
