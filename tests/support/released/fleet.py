"""A three-host fleet with a history, for tests of upgrades and of stored data.

The fleet has the rolling service `web`, the service `db` with the default strategy, their
configuration, and a generated secret. Its second revision has been rejected, because it gives `web`
too few file descriptors.

`python -m tests.support.released.fleet RELEASE` runs the fleet with a release's code, and writes
`tests/released/fleet-RELEASE.toml`, the file that was last applied, and `fleet-RELEASE.tar.xz`,
which has the hosts' root directories and the time of the recording.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from hart.keys.cache import KeyCache
from hart.root import Root
from steadlib.errors import ServiceError
from supervisor.base import clock
from tests.support.released.locked_hosts import Installations, Machine
from tests.support.released.releases import RECORDINGS_DIR
from tests.support.supervisor.real_depot import KEY
from tests.support.waiting import until

SERVICES = {"h1": ("db", "web"), "h2": ("db", "web"), "h3": ("web",)}
GOOD_FILE = """\
[fleet]
name = "prod"

[hosts]
h1 = ["web", "db"]
h2 = ["web", "db"]
h3 = ["web"]

[service.db]
ident = "t/db"
roles = ["db"]
jobs = "each-host"

[service.web]
ident = "t/web"
roles = ["web"]
jobs = "each-host"
update_strategy = "rolling"
update.min_healthy_time = "3s"
limits.nofile = 512

[config."db.default"]
word = "stored"

[config."web.default"]
word = "served"

[secret.login]
keys = ["db.default:password", "web.default:password"]
generate = true
"""
REJECTED_FILE = GOOD_FILE.replace("nofile = 512", "nofile = 128")
# The service needs nothing from the machine that has built it. It appends its word, its limit of
# file descriptors and its password to var/starts, and exits if that limit is too low.
PLAN = """\
[package]
name = "NAME"
version = "1"
origin = "t"

[service]
user = "root"
group = "root"
run = '''
cd {{sh pkg.svc_var_path}}
echo {{sh cfg.word}} "$(ulimit -n)" {{sh cfg.password}} >> starts
[ "$(ulimit -n)" -ge 256 ] || exit 7
echo $$ > up
exec sleep 100000
'''

[service.ready]
exec = 'test "$(cat {{sh pkg.svc_var_path}}/up)" = "$(cat {{sh pkg.svc_pid_file}})"'
interval_s = 0.2
"""
DEFAULTS = 'word = "default"\npassword = "none"\n'


def keep_former_defaults(text: str) -> str:
    """Return a recorded file of 0.4.0 or 0.5.0 with the lines that keep its services unchanged."""
    return text.replace("\nroles = ", '\nseparate-data = true\njobs = "each-host"\nroles = ')


def read_starts(root: Root, service: str) -> list[str]:
    """Return a line for each start of a service, as described at `PLAN`."""
    (path,) = root.service(service).glob("*/starts")  # The older recordings have it in data/.
    return path.read_text().splitlines()


class Fleet:
    """Three running hosts, each of which can switch to another version of Stead."""

    def __init__(self, directory: Path, machines: Mapping[str, Machine]) -> None:
        self.file, self.machines = directory / "fleet.toml", machines

    def apply(
        self, text: str, *options: str, on: str = "h1", client: str | None = None, code: int = 0
    ) -> subprocess.CompletedProcess[str]:
        """Run `stead apply` on the host `on`, with the CLI of version `client` or of that host."""
        self.file.write_text(text)
        arguments = ("apply", str(self.file), *options)
        return self.machines[on].run_command(*arguments, version=client, code=code)

    def read_status(self, on: str = "h1") -> dict[str, Any]:
        return json.loads(self.machines[on].run("fleet", "status", "--json"))

    def until_healthy(self, on: str = "h1") -> None:
        """Wait until the host `on` sees each service healthy on all of its hosts."""
        until(
            f"{on} sees a healthy fleet",
            lambda: (
                {row["group"]: row["healthy"] for row in self.read_status(on)["groups"]}
                == {"db.default": 2, "web.default": 3}
            ),
            interval_s=0.5,
            details=lambda: json.dumps(self.read_status(on)),
        )

    def read_instances(self) -> dict[tuple[str, str], tuple[str, int, list[str]]]:
        """Return the state, the PID and all starts of each pair of a host and a service."""
        return {
            (name, row["service"]): (
                row["state"],
                row["pid"],
                read_starts(machine.root, row["service"]),
            )
            for name, machine in self.machines.items()
            for row in machine.host.send_command("status")
        }


def build_packages(directory: Path, pythons: Installations, version: str, text: str) -> list[str]:
    """Build the fleet's packages with one version of Stead, and return their paths."""
    with ExitStack() as stack:
        builder = Machine(directory / "root", pythons, stack)
    KeyCache(builder.root.keys).store_pair(KEY)
    for name in ("db", "web"):
        plan = directory / name
        plan.mkdir()
        (plan / "plan.toml").write_text(text.replace("NAME", name))
        (plan / "default.toml").write_text(DEFAULTS)
        builder.run("pkg", "build", str(plan), f"--results={directory}", version=version)
    return [str(path) for path in builder.root.artifacts.glob("*.hart")]


@contextmanager
def run_fleet(
    directory: Path, pythons: Installations, version: str, plan: str = PLAN
) -> Iterator[Fleet]:
    """Start the fleet with one version of Stead, and yield it once it has rejected the change."""
    packages = build_packages(directory / "build", pythons, version, plan)
    with ExitStack() as stack:
        machines: dict[str, Machine] = {}
        for name in SERVICES:
            machine = machines[name] = Machine(directory / name, pythons, stack, machines.get("h1"))
            KeyCache(machine.root.keys).store(KEY.public)
            machine.run("pkg", "install", *packages, version=version)
            machine.boot(version)
        first = machines["h1"].host
        first.until(
            "all hosts have joined",
            lambda: len(first.send_command("fleet state")["hosts"]) == len(SERVICES),
        )
        fleet = Fleet(directory, machines)
        fleet.apply(GOOD_FILE, "--yes")
        fleet.apply(REJECTED_FILE, "--yes", code=ServiceError.exit_code)
        for name in SERVICES:
            fleet.until_healthy(name)
        yield fleet


def main() -> None:
    release = sys.argv[1]
    with tempfile.TemporaryDirectory(prefix="stead-fleet-") as name:
        directory = Path(name)
        with run_fleet(directory, Installations(directory), release) as fleet:
            print(json.dumps(fleet.read_status(), indent=1))
        (directory / "recorded_at").write_text(clock.format_timestamp(clock.wall()))
        archive = RECORDINGS_DIR / f"fleet-{release}.tar.xz"
        options = ["--numeric-owner", "--exclude=supervisor.log", "-C", directory]
        subprocess.run(["tar", *options, "-cJf", archive, "recorded_at", *SERVICES], check=True)
    (RECORDINGS_DIR / f"fleet-{release}.toml").write_text(REJECTED_FILE)


if __name__ == "__main__":
    main()
