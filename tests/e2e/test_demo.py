"""`make demo` itself: as a user without privileges and as root, a first time and again."""

import os
import re
import shutil
import subprocess
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest

from tests.conftest import ISOLATION
from tests.support.fleet.demo_stages import running_under
from tests.support.paths import PROJECT

NOBODY = 65534
pytestmark = [pytest.mark.network, pytest.mark.slow, pytest.mark.timeout(900)]


def environment(home: Path) -> dict[str, str]:
    """What a login shell would have, and how this host reaches its package indexes."""
    kept = re.compile(
        r"CONDA_|PIP_|UV_|NPM_|npm_|SSL_|REQUESTS_|https?_proxy|no_proxy|HTTPS?_PROXY|NO_PROXY"
    )
    passed = {name: value for name, value in os.environ.items() if kept.match(name)}
    path = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    return passed | {"HOME": str(home), "PATH": path, "LANG": "C.UTF-8", "TERM": "dumb"}


def test_the_demo_checks_every_claim_and_builds_nothing_twice(
    request: pytest.FixtureRequest,
) -> None:
    """The README's command in a clone that belongs to a user without privileges, no file of root's
    in reach; then the same demo once more as whoever runs the tests: no step of a build runs again,
    and no packet leaves this machine.
    """
    isolation = request.config.stash[ISOLATION]
    home = Path("/tmp") / f"stead-demo-{os.getpid()}"
    home.mkdir(mode=0o755)
    unprivileged: dict[str, Any] = (
        {"user": NOBODY, "group": NOBODY, "extra_groups": []} if os.getuid() == 0 else {}
    )
    claims = set()
    try:
        clone = cloned(home / "project")
        if unprivileged:
            for path in (home, *home.rglob("*")):
                os.chown(path, NOBODY, NOBODY, follow_symlinks=False)
        again = [str(clone / ".venv/bin/python"), "examples/demo/demo.py"]
        for run, user, within in ((["make", "demo"], unprivileged, None), (again, {}, isolation)):
            with within.entered() if within is not None else nullcontext():
                done = subprocess.run(
                    run,
                    cwd=clone,
                    env=environment(home),
                    stdin=subprocess.DEVNULL,
                    capture_output=True,
                    text=True,
                    timeout=850,
                    check=False,
                    **user,
                )
            assert done.returncode == 0, done.stdout + done.stderr
            assert "\x1b[" not in done.stdout + done.stderr, "colour where nobody looks"
            assert within is None or within.sent() == []
            claims.add(re.findall(r"All (\d+) claims checked", done.stdout)[0])
            assert not running_under(home), "left running"
            artifacts = list((clone / ".demo/build/cache/artifacts").glob("*.hart"))
            assert len(artifacts) == 7, f"{run} built {artifacts}"
        assert len(claims) == 1
    finally:
        shutil.rmtree(home)


def cloned(clone: Path) -> Path:
    """The files that git knows, as they are now."""
    files = subprocess.run(
        ["git", "ls-files", "-z"], cwd=PROJECT, capture_output=True, check=True, text=True
    ).stdout.split("\0")
    for name in filter(None, files):
        (clone / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(PROJECT / name, clone / name, follow_symlinks=False)
    return clone
