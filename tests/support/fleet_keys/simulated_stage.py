"""A simulated fleet on which a row runs, and the manual changes that many rows share."""

from __future__ import annotations

import json
from contextlib import ExitStack, contextmanager
from itertools import count
from unittest.mock import patch

import stead
from hart.toml import dumps
from supervisor.base import clock
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet import simulated_fleet

SERVICE = """
[fleet]
name = "fleet"
[service.web]
ident = "t/web"
roles = ["web"]
update.min_healthy_time = "1s"
"""
DAY_S = 86_400


class SimulatedStage:
    """The hosts h1, h2 and so on, which all run the service `web`.

    Commands get the variables in `environ`, and `apply` gets `options`. In a file, `{directory}`
    stands for `directory`, which also has the file itself.
    """

    def __init__(self, fleet, directory, stack, host_count):
        self.fleet, self.directory, self.stack = fleet, directory, stack
        self.environ, self.options, self.package = {}, [], {}
        self._host_count, self._versions = host_count, count(2)
        self._path = directory / "applied.toml"
        lines = (f'h{number + 1} = ["web"]\n' for number in range(host_count))
        self.file = f"{SERVICE}[hosts]\n{''.join(lines)}"
        fleet.publish("t/web/1")
        main, self._read_wall, self._skipped_s = stead.main, clock.wall, 0.0

        def run_main(arguments):
            with patch.dict("os.environ", self.environ):
                main(arguments)

        self.patch(stead, "main", run_main)
        self.patch(clock, "wall", lambda: self._read_wall() + self._skipped_s)

    @property
    def hosts(self):
        """The hosts. They boot at the first use, so that a row can prepare their surroundings."""
        if not self.fleet.hosts:
            self.fleet.add_hosts(self._host_count)
            self.fleet.wait(5)
        return self.fleet.hosts

    def apply(self, document, *options):
        self._path.write_text(dumps(document).replace("{directory}", str(self.directory)))
        arguments = (str(self._path), "--yes", "--wait=150", *self.options, *options)
        result = self.hosts[0].stead("apply", *arguments)
        if result.returncode == 0:
            self.document = document
        return result

    def apply_again(self, *options):
        """Apply the last file that has succeeded."""
        return self.apply(self.document, *options)

    def check(self):
        return self.hosts[0].stead("fleet", "status", "--check")

    def read_revision(self):
        history = json.loads(self.run("fleet", "status", "--json"))["history"]
        return max(item["revision"] for item in history)

    def settle(self):
        self.fleet.wait(30)

    def repair(self):
        for host in self.hosts:
            if not host.is_powered:
                host.power_on()
                self.fleet.wait(30)
            for service, hook in list(host.holder.starts):
                host.holder.clear_override(service, hook)
            host.stead("svc", "unload", "web")  # The host loads it again, as the file declares it.
        self.fleet.wait(30)
        self.apply_again("--retry")  # A manual return to an earlier state holds the group.

    def patch(self, target, name, value):
        self.stack.enter_context(patch.object(target, name, value))

    def run(self, *arguments, **options):
        return run(self.hosts[0], *arguments, **options)

    def publish(self, files=None, **options):
        """Publish a newer release of `web` with the files of `package`, and return its ident."""
        version = f"t/web/{next(self._versions)}"
        return self.fleet.publish(version, self.package | (files or {}), **options)

    def skip_to(self, second, period_s=DAY_S):
        """Set the clocks forward to a time of day in UTC, or to a time in another period."""
        self._skipped_s += (second - clock.wall()) % period_s

    def skip_day(self):
        self._skipped_s += DAY_S

    def list_running(self, service="web"):
        """Return the running processes with a service's directory, including its workers."""
        processes = self.fleet.processes
        return [item for item in processes if item.service == service and item.ended_at is None]

    def read(self, key, service="web"):
        """Return the values of a rendered key with which a service's processes have started."""
        return {process.config.get(key) for process in self.list_running(service)}


@contextmanager
def simulated_stage(directory, host_count):
    with simulated_fleet(directory) as fleet, ExitStack() as stack:
        yield SimulatedStage(fleet, directory, stack, host_count)


def package(files):
    """Return a preparation that gives all releases of `web` these files."""

    def prepare(stage):
        stage.package = files
        stage.publish()

    return prepare


def reload(*options):
    """Return the manual change that loads `web` with other options on every host."""

    def undo(stage):
        for host in stage.hosts:
            run(host, "svc", "load", "t/web", "--force", "--no-wait", *options)

    return undo


def command(*arguments, host=0, stdin=""):
    """Return the manual change that runs a command on one host."""
    return lambda stage: run(stage.hosts[host], *arguments, stdin=stdin)
