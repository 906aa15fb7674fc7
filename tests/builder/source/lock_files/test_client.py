"""What all package managers have in common."""

from __future__ import annotations

import re
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from builder.plan.source import LockSource
from builder.source.lock_files.client import (
    PackageManager,
    copy_application,
    copy_files,
    run_package_manager,
)
from builder.source.lock_files.go import GO
from builder.source.lock_files.locked import LockFetch
from builder.source.lock_files.pnpm import PNPM
from steadlib.errors import NotFoundError, PlanError, SteadError, TrustError, UnavailableError
from tests.support.builder.package_managers import AROUND

CLIENT = PackageManager(
    install_hint="apt-get install x",
    checksum_mismatch=re.compile("EINTEGRITY"),
    lock_outdated=re.compile("EUSAGE"),
    relock_command="x lock",
)


def locked(base: Path) -> LockFetch:
    application, work = base / "application", base / "work"
    application.mkdir()
    work.mkdir()
    around = replace(AROUND, environ={"PATH": "/usr/bin:/bin"})
    return LockFetch(
        source=LockSource(path="x.lock"),
        lock_file=application / "x.lock",
        output_dir=base / "to",
        work_dir=work,
        context=around,
    )


@pytest.mark.parametrize(
    ("printed", "error", "following"),
    [
        (
            "EINTEGRITY",
            TrustError,
            "compare the checksum in the lock file with the one in the registry",
        ),
        ("EUSAGE", PlanError, "x lock"),
        ("getaddrinfo failed", UnavailableError, "in {}: sh -c echo getaddrinfo failed; exit 1"),
    ],
)
def test_a_failure_says_what_to_do(
    tmp_path: Path, printed: str, error: type[SteadError], following: str
) -> None:
    lock = locked(tmp_path)
    with pytest.raises(error, match=printed) as raised:
        run_package_manager(
            CLIENT, lock, ["sh", "-c", f"echo {printed}; exit 1"], cwd=lock.work_dir, variables={}
        )
    assert raised.value.next == following.format(lock.app_dir)


def test_a_client_that_is_too_old_comes_with_the_version_to_install(tmp_path: Path) -> None:
    lock = locked(tmp_path)
    printed = "go: go.mod requires go >= 1.27 (running go 1.26.8; GOTOOLCHAIN=local)"
    with pytest.raises(UnavailableError, match=r"is too old: .* requires go >= 1\.27") as raised:
        run_package_manager(
            GO, lock, ["sh", "-c", f"echo '{printed}'; exit 1"], cwd=lock.work_dir, variables={}
        )
    assert raised.value.next == "install sh 1.27 or newer"


def test_a_package_that_was_withdrawn_is_no_breach_of_a_rule(tmp_path: Path) -> None:
    """pnpm cannot find out how old it is, and says that its rules refuse it."""
    lock = locked(tmp_path)
    why = (
        "could not be checked against minimumReleaseAge (version not present in registry manifest)"
    )
    printed = f"Error: ERR_PNPM_MINIMUM_RELEASE_AGE_VIOLATION\n  shop-api@0.9.2 {why}"
    with pytest.raises(
        PlanError, match=r"lists packages that are not in the registry: shop-api@0\.9\.2$"
    ):
        run_package_manager(
            PNPM, lock, ["sh", "-c", f"echo '{printed}'; exit 1"], cwd=lock.work_dir, variables={}
        )


def test_a_client_that_succeeds_without_the_lock_file_has_failed(tmp_path: Path) -> None:
    """As pnpm with a file of another version: it fetches nothing, and says so in a warning."""
    lock = locked(tmp_path)
    with pytest.raises(
        PlanError,
        match="was written by an incompatible version of sh, so the installed version ignores it",
    ) as raised:
        run_package_manager(
            PNPM,
            lock,
            ["/bin/sh", "-c", "echo WARN  Ignoring not compatible lockfile at /x"],
            cwd=lock.work_dir,
            variables={},
        )
    assert raised.value.next == "pnpm install --lockfile-only"


def test_a_missing_client_comes_with_the_command_that_installs_it(tmp_path: Path) -> None:
    lock = locked(tmp_path)
    with pytest.raises(NotFoundError, match="no-such-client") as raised:
        run_package_manager(CLIENT, lock, ["no-such-client"], cwd=lock.work_dir, variables={})
    assert raised.value.next == "apt-get install x"


def test_the_client_has_settings_that_git_ignores(tmp_path: Path) -> None:
    lock = locked(tmp_path)
    subprocess.run(["git", "init", "--quiet", lock.app_dir], check=True)
    for name, text in {
        ".gitignore": ".npmrc\n.env\n",
        ".npmrc": "registry=https://npm.example.org/\n",
        ".env": "",
        "package.json": "{}",
    }.items():
        (lock.app_dir / name).write_text(text)
    assert {path.name for path in copy_application(lock).iterdir()} == {
        ".gitignore",
        ".npmrc",
        "package.json",
    }


def test_copied_files_keep_their_places_above_the_folder(tmp_path: Path) -> None:
    for name in ("web", "shared"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "go.mod").write_text(name)
    copy = copy_files(
        [tmp_path / "web/go.mod", tmp_path / "shared/go.mod"], tmp_path / "web", tmp_path / "copy"
    )
    assert (copy / "../shared/go.mod").read_text() == "shared"
