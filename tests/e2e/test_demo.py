"""`make demo` works in a new clone, and again without network access."""

import os
import re
import shutil
import subprocess
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest

from tests.conftest import ISOLATION
from tests.support.fleet.demo_stages import find_processes_in
from tests.support.paths import PROJECT

NOBODY = 65534
LINES_MAX = 80
pytestmark = [pytest.mark.network, pytest.mark.slow, pytest.mark.timeout(1800)]


def build_environment(home: Path) -> dict[str, str]:
    """Return the variables of a new login, and the settings for the package registries."""
    kept = re.compile(
        r"CONDA_|PIP_|UV_|NPM_|npm_|SSL_|REQUESTS_|https?_proxy|no_proxy|HTTPS?_PROXY|NO_PROXY"
    )
    passed = {name: value for name, value in os.environ.items() if kept.match(name)}
    path = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    return passed | {"HOME": str(home), "PATH": path, "LANG": "C.UTF-8", "TERM": "dumb"}


def test_the_demo_runs_unprivileged_and_reuses_its_builds(request: pytest.FixtureRequest) -> None:
    """An unprivileged user runs the demo in a new clone, and then the test's own user does.

    The second run must reuse the downloads and send no packet to another machine.
    """
    isolation = request.config.stash[ISOLATION]
    home = Path("/tmp") / f"stead-demo-{os.getpid()}"
    home.mkdir(mode=0o755)
    unprivileged: dict[str, Any] = (
        {"user": NOBODY, "group": NOBODY, "extra_groups": []} if os.getuid() == 0 else {}
    )
    try:
        clone = copy_checkout(home / "project")
        if unprivileged:
            for path in (home, *home.rglob("*")):
                os.chown(path, NOBODY, NOBODY, follow_symlinks=False)
        output = run_demo(["make", "demo"], clone, **unprivileged)
        assert len(output.splitlines()) <= LINES_MAX, output
        assert "warning: the conda-forge" not in output
        for path in (home, *home.rglob("*")):
            os.chown(path, os.getuid(), os.getgid(), follow_symlinks=False)
        with isolation.entered() if isolation is not None else nullcontext():
            run_demo(["make", "demo"], clone)
        assert isolation is None or isolation.sent() == []
    finally:
        shutil.rmtree(home)


def run_demo(command: list[str], clone: Path, **user: Any) -> str:
    """Run the demo, check what it leaves behind, and return its output."""
    result = subprocess.run(
        command,
        cwd=clone,
        env=build_environment(clone.parent),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=850,
        check=False,
        **user,
    )
    output = result.stdout + result.stderr
    assert result.returncode == 0, output
    assert "\x1b[" not in output, "The output has colors, although it is not a terminal."
    assert output.count("checked: ") == 3
    assert not find_processes_in(clone.parent)
    assert not (clone.parent / ".local").exists(), "The builder's state is outside .demo/."
    return output


def copy_checkout(clone: Path) -> Path:
    """Copy the current content of all tracked files."""
    files = subprocess.run(
        ["git", "ls-files", "-z"], cwd=PROJECT, capture_output=True, check=True, text=True
    ).stdout.split("\0")
    for name in filter(None, files):
        (clone / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(PROJECT / name, clone / name, follow_symlinks=False)
    return clone
