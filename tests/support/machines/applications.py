"""Package the test application in `application/`, and send requests to it."""

import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

from tests.support.machines.guest import DEADLINE_S
from tests.support.paths import PROJECT

SOURCE = PROJECT / "tests/machines/application"


def write_plan(directory: Path, *, label: str) -> None:
    """Write the plan of a package that is named after `directory` and responds with `label`."""
    plan = (SOURCE / "plan.toml").read_text()
    plan = plan.replace("%name%", directory.name).replace("%label%", label)
    (directory / "habitat").mkdir(parents=True, exist_ok=True)
    (directory / "habitat/plan.toml").write_text(plan)
    (directory / "habitat/default.toml").write_text('host = "0.0.0.0"\nport = 8000\n')
    shutil.copy(SOURCE / "server.pl", directory)


def fetch(url: str, *, timeout_s: int = DEADLINE_S) -> Any:
    """Return the JSON response of the guest, whatever host the URL names."""
    options = ["--silent", "--show-error", "--fail", "--insecure", f"-m{timeout_s}"]
    result = subprocess.run(
        ["curl", *options, "--noproxy", "*", "--connect-to", "::127.0.0.1:", url],
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, f"{url}: {result.stderr}"
    return json.loads(result.stdout)
