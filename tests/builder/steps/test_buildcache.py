"""What was built before: when it is taken again, and that it never changes."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from builder.build import build
from builder.execution.environment import release_to_epoch
from builder.execution.reporter import Reporter
from hart.archive.package_format import PackageFormat
from hart.root import Root
from steadlib.errors import ConflictError
from tests.support.builder.workshop import Workshop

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
def test_if_changed_builds_only_what_changed(workshop: Workshop) -> None:
    """Nothing when all is as before; again after a change of the plan, its files, or its
    artifact.
    """
    folder = workshop.plan(TINY, default_dot_toml="a = 1\n")

    def again(release: str) -> bool:
        now_s = release_to_epoch(release)
        return workshop.build(folder, if_changed=True, release=None, now_s=now_s).reused

    assert not again("20260101000000")
    assert again("20260101000001")
    assert (workshop.options.results / "last_build.env").read_text().splitlines()[
        3
    ] == "pkg_release=20260101000000"
    (folder / "default.toml").write_text("a = 2\n")
    assert not again("20260101000002")
    artifact = workshop.root.artifacts / "acme-tiny-1.0-20260101000002-x86_64-linux.hart"
    artifact.unlink()
    assert not again("20260101000003")


@pytest.mark.slow
def test_a_plan_that_is_edited_during_its_build_is_built_again(workshop: Workshop) -> None:
    """The artifact is that of the earlier text."""
    folder = workshop.plan(TINY)
    plan = folder / "plan.toml"

    def edit(step: str) -> None:
        if step == "package":
            plan.write_text(plan.read_text().replace("hello", "changed"))

    build(folder, replace(workshop.options, release=None), Reporter(on_step_start=edit))
    assert "changed" in plan.read_text()
    assert not workshop.build(folder, if_changed=True, release=None).reused


@pytest.mark.slow
def test_a_plain_build_always_builds_and_a_release_never_changes(workshop: Workshop) -> None:
    """The same release with other content is refused; the first artifact stays."""
    folder = workshop.plan(TINY)
    first = workshop.build(folder)
    assert not workshop.build(folder).reused
    (folder / "plan.toml").write_text(
        (folder / "plan.toml").read_text().replace("hello", "changed")
    )
    before = first.path.read_bytes()
    with pytest.raises(ConflictError, match="releases are immutable"):
        workshop.build(folder)
    assert first.path.read_bytes() == before
    workshop.install(first)
    with pytest.raises(ConflictError, match="is already installed"):
        workshop.build(folder)


@pytest.mark.slow
def test_builds_of_one_second_get_releases_of_their_own(workshop: Workshop) -> None:
    """As in a script, with a change between them; installed or not."""
    folder, releases = workshop.plan(TINY), []
    for number in range(3):
        (folder / "default.toml").write_text(f"a = {number}\n")
        built = workshop.build(folder, release=None)
        releases.append(built.ident.release)
        if number == 0:
            workshop.install(built)
            built.path.unlink()
    assert releases == ["20270115080000", "20270115080001", "20270115080002"]


def test_an_artifact_that_changed_on_disk_is_not_taken_again(workshop: Workshop) -> None:
    """The cache's entry says what its bytes were."""
    folder = workshop.plan(TINY)
    built = workshop.build(folder, if_changed=True)
    assert workshop.build(folder, if_changed=True).reused
    built.path.unlink()
    built.path.write_bytes(b"something else")
    with pytest.raises(ConflictError, match="with different content"):
        workshop.build(folder, if_changed=True)
    built.path.unlink()
    assert not workshop.build(folder, if_changed=True).reused


def test_another_release_of_a_dependency_is_a_change(workshop: Workshop) -> None:
    """Though the plan names none."""
    lib = workshop.plan("[package]\nname = 'lib'\nversion = '1'\n", name="lib")
    workshop.install(workshop.build(lib, release="20260101000001"))
    top = workshop.plan("[package]\nname = 'top'\nversion = '1'\ndeps = ['acme/lib']\n", name="top")
    workshop.build(top, if_changed=True, release=None)
    assert workshop.build(top, if_changed=True, release=None).reused
    workshop.install(workshop.build(lib, release="20260101000002"))
    assert not workshop.build(top, if_changed=True, release=None).reused


def test_a_root_that_was_moved_is_a_change(workshop: Workshop, tmp_path: Path) -> None:
    """Its packages were made for the place where it was."""
    folder = workshop.plan(TINY)
    workshop.build(folder, if_changed=True, release=None)
    workshop.root.path.rename(tmp_path / "moved")
    assert not workshop.build(
        folder, if_changed=True, root=Root(tmp_path / "moved"), release=None
    ).reused


@pytest.mark.slow
def test_a_release_that_exists_in_the_other_format_says_so(workshop: Workshop) -> None:
    folder = workshop.plan(TINY)
    workshop.build(folder, formats=(PackageFormat.STEAD,))
    with pytest.raises(ConflictError, match="already exists with --format stead"):
        workshop.build(folder, formats=(PackageFormat.HABITAT,))
