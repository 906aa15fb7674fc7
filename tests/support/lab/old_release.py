"""Helpers for upgrade tests, which deploy a project with an earlier release of Stead."""

from __future__ import annotations

import json
from pathlib import Path

from tests.support.lab.installer import install
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import VISITING_DIR, Laptop
from tests.support.release_builds import build_released
from tests.support.released.releases import PREVIOUS


class OldLaptop(Laptop):
    """A laptop on which the old release is installed."""

    def __init__(self, lab: Lab, release: Path, home: Path) -> None:
        super().__init__(lab, release, home)
        directory = home / f"old-{release.name}"
        installation = install(release, release / "install.sh", directory)
        assert installation.returncode == 0, installation.stderr
        self.env["PYTHONPATH"] = str(VISITING_DIR)  # It must not import a worktree's code.
        self._program = [str(directory / "bin/stead")]


def upgrade_to_previous(old: OldLaptop, *command: str) -> None:
    """Upgrade the hosts of a release that is too old, with a command of the previous release."""
    previous = OldLaptop(old.lab, build_released(PREVIOUS), old.home)
    previous.folder = old.folder
    previous.run(*command, "--yes")


def run_sql(laptop: Laptop, host: str, statements: str) -> list[str]:
    """Run SQL with the application's DATABASE_URL, and return the rows."""
    url = laptop.run("run", "printenv", "DATABASE_URL").stdout.strip()
    result = laptop.lab.run(
        host, f"stead pkg exec greeter/postgresql psql -XqAt -v ON_ERROR_STOP=1 '{url}'", statements
    )
    assert result.returncode == 0, result.stderr
    return result.stdout.splitlines()


def read_data(laptop: Laptop, host: str) -> list[str]:
    """Return the secret, the uploaded file and the orders, as the application sees them."""
    lines = laptop.run("run", "sh", "-c", "echo $API_TOKEN; cat uploads/a.png").stdout.splitlines()
    return lines + run_sql(laptop, host, "SELECT item FROM orders ORDER BY id")


def read_processes(lab: Lab, host: str) -> dict[str, tuple[int, str, int]]:
    """Return the pid, release and configuration version of the application and its database."""
    rows = json.loads(lab.run(host, "stead svc status --json").stdout)
    processes = {row["service"]: (row["pid"], row["release"], row["config"]) for row in rows}
    return {name: processes[name] for name in ("greeter", "greeter-postgresql")}
