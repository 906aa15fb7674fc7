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
SHORT_DEMO_LINES_MAX = 150  # About three screens.
# The full tour builds hello, redis, its conda package and four releases of the guestbook.
ARTIFACT_COUNT = 7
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
    """An unprivileged user runs the full tour in a new clone. The short demo runs next.

    The second run must build no package and send no packet to another machine.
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
        run_demo(["make", "demo", "FULL=1"], clone, **unprivileged)
        artifacts = list_artifacts(clone)
        assert len(artifacts) == ARTIFACT_COUNT
        with isolation.entered() if isolation is not None else nullcontext():
            output = run_demo([str(clone / ".venv/bin/python"), "examples/demo/demo.py"], clone)
        assert list_artifacts(clone) == artifacts
        assert isolation is None or isolation.sent() == []
        assert len(output.splitlines()) <= SHORT_DEMO_LINES_MAX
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
    assert re.search(r"All \d+ claims checked", output)
    assert not find_processes_in(clone.parent)
    assert not (clone.parent / ".local").exists(), "The builder's state is outside .demo/."
    return output


def list_artifacts(clone: Path) -> list[Path]:
    return sorted((clone / ".demo/build/stead/root/cache/artifacts").glob("*.hart"))


def copy_checkout(clone: Path) -> Path:
    """Copy the current content of all tracked files."""
    files = subprocess.run(
        ["git", "ls-files", "-z"], cwd=PROJECT, capture_output=True, check=True, text=True
    ).stdout.split("\0")
    for name in filter(None, files):
        (clone / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(PROJECT / name, clone / name, follow_symlinks=False)
    return clone
