"""Tests for the error handling and file copying that all package manager integrations share.

`sh` stands in for the package manager, so messages name it. An error's `next` is the suggested next
step.
"""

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
from tests.support.builder.package_managers import FETCH_CONTEXT

FAKE_MANAGER = PackageManager(
    install_hint="apt-get install x",
    checksum_mismatch=re.compile("EINTEGRITY"),
    lock_outdated=re.compile("EUSAGE"),
    relock_command="x lock",
)


def make_lock_fetch(base: Path) -> LockFetch:
    application, work = base / "application", base / "work"
    application.mkdir()
    work.mkdir()
    context = replace(FETCH_CONTEXT, environ={"PATH": "/usr/bin:/bin"})
    return LockFetch(
        source=LockSource(path="x.lock"),
        lock_file=application / "x.lock",
        output_dir=base / "to",
        work_dir=work,
        context=context,
    )


@pytest.mark.parametrize(
    ("output", "error", "next_step"),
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
def test_failure_is_classified_and_suggests_a_next_step(
    tmp_path: Path, output: str, error: type[SteadError], next_step: str
) -> None:
    lock = make_lock_fetch(tmp_path)
    with pytest.raises(error, match=output) as raised:
        run_package_manager(
            FAKE_MANAGER,
            lock,
            ["sh", "-c", f"echo {output}; exit 1"],
            cwd=lock.work_dir,
            variables={},
        )
    assert raised.value.next == next_step.format(lock.app_dir)


def test_outdated_package_manager_error_suggests_the_required_version(tmp_path: Path) -> None:
    lock = make_lock_fetch(tmp_path)
    output = "go: go.mod requires go >= 1.27 (running go 1.26.8; GOTOOLCHAIN=local)"
    with pytest.raises(UnavailableError, match=r"is too old: .* requires go >= 1\.27") as raised:
        run_package_manager(
            GO, lock, ["sh", "-c", f"echo '{output}'; exit 1"], cwd=lock.work_dir, variables={}
        )
    assert raised.value.next == "install sh 1.27 or newer"


def test_unpublished_package_is_not_reported_as_a_policy_violation(tmp_path: Path) -> None:
    """pnpm cannot determine the age of such a package, so it blames its release age policy."""
    lock = make_lock_fetch(tmp_path)
    reason = (
        "could not be checked against minimumReleaseAge (version not present in registry manifest)"
    )
    output = f"Error: ERR_PNPM_MINIMUM_RELEASE_AGE_VIOLATION\n  shop-api@0.9.2 {reason}"
    with pytest.raises(
        PlanError, match=r"lists packages that are not in the registry: shop-api@0\.9\.2$"
    ):
        run_package_manager(
            PNPM, lock, ["sh", "-c", f"echo '{output}'; exit 1"], cwd=lock.work_dir, variables={}
        )


def test_ignored_lock_file_is_an_error_despite_exit_code_zero(tmp_path: Path) -> None:
    """Given an incompatible lock file, pnpm fetches nothing and only prints a warning."""
    lock = make_lock_fetch(tmp_path)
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


def test_missing_package_manager_error_suggests_the_install_command(tmp_path: Path) -> None:
    lock = make_lock_fetch(tmp_path)
    with pytest.raises(NotFoundError, match="no-such-client") as raised:
        run_package_manager(FAKE_MANAGER, lock, ["no-such-client"], cwd=lock.work_dir, variables={})
    assert raised.value.next == "apt-get install x"


def test_git_ignored_package_manager_settings_are_copied(tmp_path: Path) -> None:
    lock = make_lock_fetch(tmp_path)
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


def test_copied_files_keep_their_relative_paths(tmp_path: Path) -> None:
    for name in ("web", "shared"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "go.mod").write_text(name)
    copy = copy_files(
        [tmp_path / "web/go.mod", tmp_path / "shared/go.mod"], tmp_path / "web", tmp_path / "copy"
    )
    assert (copy / "../shared/go.mod").read_text() == "shared"
