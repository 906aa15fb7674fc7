"""Helpers for upgrade tests, which deploy a project with an earlier release of Stead."""

from __future__ import annotations

import json
from pathlib import Path

from tests.support.lab.installer import install
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop


class OldLaptop(Laptop):
    """A laptop on which the old release is installed."""

    def __init__(self, lab: Lab, release: Path, home: Path) -> None:
        super().__init__(lab, release, home)
        installation = install(release, release / "install.sh", home / "old")
        assert installation.returncode == 0, installation.stderr
        self._program = [str(home / "old/bin/stead")]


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
