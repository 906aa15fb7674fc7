"""Tests for reusing builds with `--if-changed`, and for the immutability of releases.

A release is a build's timestamp. The tests use a fixed one unless they pass `release=None`.

A `Workshop` builds and installs packages in a temporary Stead root directory.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from unittest.mock import ANY

import pytest

from builder.build import build
from builder.execution.environment import release_to_epoch
from builder.execution.reporter import Reporter
from hart.archive.package_format import PackageFormat
from hart.root import Root
from steadlib.errors import ConflictError
from tests.support.builder.workshop import Workshop
from tests.support.errors import raises_error

TINY = """
    [package]
    name = "tiny"
    version = "1.0"
    [steps]
    install = 'mkdir -p "$out/share"; echo hello >"$out/share/x"'
"""


@pytest.fixture
def workshop(tmp_path: Path) -> Workshop:
    return Workshop(tmp_path)


@pytest.mark.slow
def test_if_changed_rebuilds_after_an_edit_or_a_deleted_artifact(workshop: Workshop) -> None:
    plan_dir = workshop.plan(TINY, default_dot_toml="a = 1\n")

    def is_build_reused(release: str) -> bool:
        now_s = release_to_epoch(release)
        return workshop.build(plan_dir, if_changed=True, release=None, now_s=now_s).reused

    assert not is_build_reused("20260101000000")
    assert is_build_reused("20260101000001")
    assert (workshop.options.results / "last_build.env").read_text().splitlines()[
        3
    ] == "pkg_release=20260101000000"
    (plan_dir / "default.toml").write_text("a = 2\n")
    assert not is_build_reused("20260101000002")
    artifact = workshop.root.artifacts / "acme-tiny-1.0-20260101000002-x86_64-linux.hart"
    artifact.unlink()
    assert not is_build_reused("20260101000003")


@pytest.mark.slow
def test_a_plan_that_is_edited_during_its_build_is_built_again(workshop: Workshop) -> None:
    """The first artifact was built from the text before the edit."""
    plan_dir = workshop.plan(TINY)
    plan = plan_dir / "plan.toml"

    def edit(step: str) -> None:
        if step == "package":
            plan.write_text(plan.read_text().replace("hello", "changed"))

    build(plan_dir, replace(workshop.options, release=None), Reporter(on_step_start=edit))
    assert "changed" in plan.read_text()
    assert not workshop.build(plan_dir, if_changed=True, release=None).reused


@pytest.mark.slow
def test_plain_build_always_runs_but_cannot_overwrite_a_release(workshop: Workshop) -> None:
    plan_dir = workshop.plan(TINY)
    first = workshop.build(plan_dir)
    assert not workshop.build(plan_dir).reused
    (plan_dir / "plan.toml").write_text(
        (plan_dir / "plan.toml").read_text().replace("hello", "changed")
    )
    before = first.path.read_bytes()
    with pytest.raises(ConflictError, match="releases are immutable"):
        workshop.build(plan_dir)
    assert first.path.read_bytes() == before
    workshop.install(first)
    with pytest.raises(ConflictError, match="is already installed"):
        workshop.build(plan_dir)


@pytest.mark.slow
def test_builds_in_the_same_second_get_distinct_releases(workshop: Workshop) -> None:
    plan_dir, releases = workshop.plan(TINY), []
    for number in range(3):
        (plan_dir / "default.toml").write_text(f"a = {number}\n")
        built = workshop.build(plan_dir, release=None)
        releases.append(built.ident.release)
        # An installed release stays taken even without its artifact.
        if number == 0:
            workshop.install(built)
            built.path.unlink()
    # The workshop's clock is fixed at 2027-01-15 08:00:00.
    assert releases == ["20270115080000", "20270115080001", "20270115080002"]


def test_modified_artifact_is_not_reused(workshop: Workshop) -> None:
    plan_dir = workshop.plan(TINY)
    built = workshop.build(plan_dir, if_changed=True)
    assert workshop.build(plan_dir, if_changed=True).reused
    built.path.unlink()
    built.path.write_bytes(b"something else")
    with raises_error("conflict", before=ANY, now=ANY):
        workshop.build(plan_dir, if_changed=True)
    built.path.unlink()
    assert not workshop.build(plan_dir, if_changed=True).reused


def test_new_dependency_release_triggers_a_rebuild(workshop: Workshop) -> None:
    lib = workshop.plan("[package]\nname = 'lib'\nversion = '1'\n", name="lib")
    workshop.install(workshop.build(lib, release="20260101000001"))
    top = workshop.plan("[package]\nname = 'top'\nversion = '1'\ndeps = ['acme/lib']\n", name="top")
    workshop.build(top, if_changed=True, release=None)
    assert workshop.build(top, if_changed=True, release=None).reused
    workshop.install(workshop.build(lib, release="20260101000002"))
    assert not workshop.build(top, if_changed=True, release=None).reused


def test_moved_root_triggers_a_rebuild(workshop: Workshop, tmp_path: Path) -> None:
    """The cached packages were built for the old path."""
    plan_dir = workshop.plan(TINY)
    workshop.build(plan_dir, if_changed=True, release=None)
    workshop.root.path.rename(tmp_path / "moved")
    assert not workshop.build(
        plan_dir, if_changed=True, root=Root(tmp_path / "moved"), release=None
    ).reused


@pytest.mark.slow
def test_release_that_exists_in_the_other_format_is_a_conflict(workshop: Workshop) -> None:
    plan_dir = workshop.plan(TINY)
    workshop.build(plan_dir, formats=(PackageFormat.STEAD,))
    with pytest.raises(ConflictError, match="already exists with --format stead"):
        workshop.build(plan_dir, formats=(PackageFormat.HABITAT,))
