"""Tests for deploying projects with `stead up` to a QEMU guest, behind Stead's reverse proxy.

A `Platform` is a Debian version and a CPU architecture.
"""

import json
import os
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support import forked
from tests.support.machines.applications import fetch, write_plan
from tests.support.machines.guest import DEADLINE_S, HOST, Guest
from tests.support.machines.image import Platform
from tests.support.waiting import until

# The time limit excludes the fixtures, which may first have to compile a release.
pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400, func_only=True)]
PROJECT_FILE = """
name = "{name}"
hosts = ["{host}"]
domains = ["{name}.test"]
certificates = "internal"
healthy-for = "1s"
backup-at = "never"
"""
# A frozen host responds to nothing for minutes. A busy emulated one needs several seconds.
RESPONSE_S = 60


class Project:
    """A project on the user's machine, which serves https://NAME.test from the guest."""

    def __init__(self, name: str, guest: Guest, archive: Path, home: Path) -> None:
        self.url = f"https://{name}.test"
        self._directory = home / name
        self._directory.mkdir()
        (self._directory / "stead.toml").write_text(PROJECT_FILE.format(name=name, host=HOST))
        self._env = {
            "HOME": str(home),
            "PATH": f"{guest.directory / 'bin'}:{os.environ['PATH']}",
            "STEAD_RELEASE": str(archive.parent),
            "STEAD_DEPLOYER": "ann",
        }

    def run(self, *arguments: str) -> str:
        """Run a command that must succeed, and return its standard output."""
        return subprocess.run(
            [forked.STEAD, *arguments],
            cwd=self._directory,
            env=self._env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            text=True,
            check=True,
        ).stdout

    def deploy(self, label: str) -> None:
        write_plan(self._directory, label=label)
        self.run("up", "--yes")
        assert fetch(self.url)["label"] == label


@pytest.mark.parametrize("platform", [Platform(12, "x86_64")], ids=str, indirect=True)
def test_a_leaking_application_does_not_take_the_host_down(
    guest: Guest, archive: Path, tmp_path: Path
) -> None:
    """Only the application is killed, although it has no limit and the host has no swap."""
    guest.boot()
    leaking, other = (Project(name, guest, archive, tmp_path) for name in ("leaking", "other"))
    leaking.deploy("leaking")
    other.deploy("other")
    leaking_pid, other_response = fetch(leaking.url)["pid"], fetch(other.url)

    def is_replaced() -> bool:
        """Check that SSH and the other site respond, and then look for the new instance."""
        assert fetch(other.url, timeout_s=RESPONSE_S) == other_response
        if not guest.list_oom_kills(timeout_s=RESPONSE_S):
            return False
        with suppress(AssertionError):
            return fetch(leaking.url, timeout_s=5)["pid"] != leaking_pid
        return False

    fetch(f"{leaking.url}/leak")
    until("the leaking instance is replaced", is_replaced, within_s=DEADLINE_S, retry_on=())
    assert guest.list_oom_kills() == [leaking_pid]
    assert fetch(other.url) == other_response


@pytest.mark.parametrize("platform", [Platform(13, "aarch64")], ids=str, indirect=True)
def test_the_last_release_serves_again_after_a_power_cut(
    guest: Guest, archive: Path, tmp_path: Path
) -> None:
    """`stead up` installs Stead itself. The power fails as soon as the update has succeeded."""
    guest.boot()
    project = Project("site", guest, archive, tmp_path)
    project.deploy("one")
    project.deploy("two")

    guest.cut_power()
    guest.boot()
    response = until(
        "the site responds", lambda: fetch(project.url), within_s=DEADLINE_S, interval_s=2
    )
    assert response["label"] == "two"
    assert json.loads(project.run("status", "--json"))["problems"] == []
