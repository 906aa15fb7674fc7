"""Tests for the validation and caching that apply to every type of lock file."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from builder.plan.lock_kinds import KINDS
from builder.plan.source import LockSource
from builder.source.lock_files.locked import fetch_locked_packages
from builder.source.scheme import FetchContext
from steadlib.errors import FormatError
from tests.support.builder.workshop import Workshop

NAMES = [name.replace("*", "") for kind in KINDS for name in kind.files]
MAY_BE_EMPTY = ("requirements.txt", "go.sum", "go.work.sum")


@pytest.mark.parametrize(
    ("name", "content", "cause"),
    [(name, b"\xff\xfea\0\n\0", "UTF-16") for name in NAMES]
    + [(name, b"\n", "is empty") for name in NAMES if name not in MAY_BE_EMPTY],
)
def test_a_lock_file_that_cannot_be_read_is_an_error(
    name: str, content: bytes, cause: str, tmp_path: Path
) -> None:
    """An unreadable lock file must not be treated as having no dependencies.

    A failed download or a full disk can leave an empty file.
    """
    (tmp_path / name).write_bytes(content)
    context = FetchContext(plan_dir=tmp_path, cache=tmp_path / "cache", environ={})
    with pytest.raises(FormatError, match=cause) as caught:
        fetch_locked_packages(LockSource(path=name), tmp_path, context, [].append)
    assert name in caught.value.thing  # `thing` is the subject of the error.


@pytest.fixture
def copying_package_manager(monkeypatch):
    def fetch(lock):
        shutil.copyfile(lock.app_dir / "local.tgz", lock.output_dir / "package")

    monkeypatch.setattr("builder.source.lock_files.composer.fetch", fetch)


@pytest.mark.usefixtures("copying_package_manager")
@pytest.mark.parametrize(
    "reference", ['"file:local.tgz"', '"a@./local.tgz"', "file:./local.tgz#1f"]
)
def test_a_changed_local_archive_is_fetched_again(tmp_path, reference):
    (tmp_path / "composer.lock").write_text(reference)
    context = FetchContext(plan_dir=tmp_path, cache=tmp_path / "cache", environ={})
    for content in ("old", "new"):
        (tmp_path / "local.tgz").write_text(content)
        _, packages = fetch_locked_packages(
            LockSource(path="composer.lock"), tmp_path, context, print
        )
        assert (packages / "package").read_text() == content


@pytest.mark.usefixtures("copying_package_manager")
def test_a_step_without_a_sandbox_cannot_change_the_cached_packages(tmp_path):
    workshop = Workshop(tmp_path)
    plan = workshop.plan(
        """
        [package]
        name = "app"
        version = "1"
        [[source]]
        lock = "composer.lock"
        [steps]
        install = 'cd "$sources/composer"; printf +patch >>package; cp package "$out/"'
        """,
        composer_dot_lock="{}",
        local_dot_tgz="code",
    )
    # If the first build changed the cache, the second would produce "code+patch+patch".
    for _ in range(2):
        package = workshop.install(workshop.build(plan, sandbox=False, release=None))
        assert (package.path / "package").read_text() == "code+patch"
