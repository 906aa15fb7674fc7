"""Tests for detecting and repairing damage to an installed package.

`InstalledTree` manages <root>/pkgs/ORIGIN/NAME/VERSION/RELEASE. An artifact is a signed package
file, and `trust` looks up the public key that verifies it. Metafiles such as IDENT hold a package's
metadata, and FILES is its signed checksum list. `tree.install(again=True)` repairs an installed
release.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from hart.artifact import sign_bytes
from hart.file_list import fingerprint_tree
from hart.installed.staging import Staging
from hart.installed.tree import InstalledTree, Problem
from steadlib.errors import TrustError
from tests.support.packages.building import (
    EVIL_KEY,
    KEY,
    list_entry_names,
    make_artifact,
    metadata,
    trust,
)
from tests.support.packages.installed_tree import WEB, install, tree

__all__ = ["tree"]  # Fixtures.


# --- Verifying


def test_verifying_reports_changed_missing_and_extra_files(
    tree: InstalledTree, tmp_path: Path
) -> None:
    web = install(tree, tmp_path, metadata(WEB), {"bin/a": b"a", "bin/b": b"b"})
    (web.path / "bin/a").write_bytes(b"A")
    (web.path / "bin/b").unlink()
    (web.path / "bin/c").touch()
    assert [problem.path for problem in tree.verify(web, trust)] == ["bin/a", "bin/b", "bin/c"]


def test_verify_reports_a_checksum_list_that_is_not_a_regular_file(
    tree: InstalledTree, tmp_path: Path
) -> None:
    package = install(tree, tmp_path, metadata(WEB))
    checksum_list = package.path / "FILES"
    checksum_list.rename(tmp_path / "FILES")
    checksum_list.symlink_to(tmp_path / "FILES")
    assert tree.verify(package, trust) == [Problem("FILES", "is a link, but must be a file")]
    checksum_list.unlink()
    checksum_list.mkdir()
    assert tree.verify(package, trust) == [Problem("FILES", "is a directory, but must be a file")]


def test_verify_reports_a_missing_or_tampered_checksum_list(
    tree: InstalledTree, tmp_path: Path
) -> None:
    """A process that changes files could change the list, too."""
    web = install(tree, tmp_path, metadata(WEB))
    files = web.path / "FILES"
    good = files.read_bytes()
    body = good[good.index(b"\n\n") + 2 :]
    for changed in (
        good + b"0" * 64 + b"  /hab/pkgs/x\n",
        good.replace(b"HART-1", b"HART-2"),
        sign_bytes(body, EVIL_KEY),
        sign_bytes(b"x", KEY),
    ):
        files.write_bytes(changed)
        assert [problem.path for problem in tree.verify(web, trust)] == ["FILES"]
    files.unlink()
    assert tree.verify(web, trust) == [
        Problem("FILES", "is missing: the package has no signed list of files")
    ]


def test_a_background_check_can_pause_after_each_block(tree: InstalledTree, tmp_path: Path) -> None:
    web = install(tree, tmp_path, metadata(WEB), {"bin/a": b"a" * 1000})
    sizes: list[int] = []
    assert tree.verify(web, trust, pause=sizes.append) == []
    assert 1000 in sizes


def test_tree_fingerprint_changes_with_any_file(tree: InstalledTree, tmp_path: Path) -> None:
    """A changed fingerprint causes the files to be hashed again."""
    web = install(tree, tmp_path, metadata(WEB), {"bin/a": b"a", "bin/b": b"b"})
    fingerprints = [fingerprint_tree(web.path)]
    assert fingerprint_tree(web.path) == fingerprints[0]
    (web.path / "bin/a").write_bytes(b"A")
    fingerprints.append(fingerprint_tree(web.path))
    (web.path / "bin/b").chmod(0o777)
    fingerprints.append(fingerprint_tree(web.path))
    (web.path / "bin/c").touch()
    fingerprints.append(fingerprint_tree(web.path))
    (web.path / "bin/c").unlink()
    assert len({*fingerprints}) == 4  # The original and one for each of the three changes.


# --- Repairing


def test_repair_restores_files_and_keeps_added_ones(tree: InstalledTree, tmp_path: Path) -> None:
    """Running processes are unaffected. Open files keep their content and relative paths work."""
    artifact = make_artifact(tmp_path, metadata(WEB), {"bin/a": b"good"})
    web = tree.install(artifact, trust)
    (web.path / "bin/a").write_bytes(b"bad")
    (web.path / "bin/orders.db").write_text("orders")
    (web.path / "bin/__pycache__").mkdir()
    (web.path / "bin/__pycache__/a.pyc").touch()
    directory_fd = os.open(web.path / "bin", os.O_RDONLY)
    with (web.path / "bin/a").open("rb") as running:
        assert tree.install(artifact, trust, expect=WEB, again=True) == web
        assert running.read() == b"bad"
    with os.fdopen(os.open("a", os.O_RDONLY, dir_fd=directory_fd), "rb") as reopened:
        assert reopened.read() == b"good"
    os.close(directory_fd)
    assert tree.verify(web, trust) == [
        Problem("bin/orders.db", "is not in the signed list of files")
    ]
    assert not list(web.path.rglob("*.pyc")), "bytecode of a modified file must be removed"
    assert list_entry_names(web.path.parent) == [web.path.name], (
        "a staging directory was left behind"
    )


def test_repair_preserves_modified_data_files(tree: InstalledTree, tmp_path: Path) -> None:
    """The first repair saves the modified file as NAME.changed, and later repairs leave the file
    alone.

    Executables and hooks are always restored.
    """
    files = {"app/notes.json": b"[]", "hooks/run": b"#!/bin/sh\n", "bin/tool": b"#!/bin/sh\n"}
    artifact = make_artifact(tmp_path, metadata(WEB), files)
    web = tree.install(artifact, trust)
    (web.path / "bin/tool").chmod(0o755)
    for text in ("first", "second"):
        for name in files:
            (web.path / name).write_text(text)
        tree.install(artifact, trust, again=True)
    assert [(web.path / f"app/notes.json{suffix}").read_text() for suffix in ("", ".changed")] == [
        "second",
        "first",
    ]
    assert [(web.path / name).read_bytes() for name in ("hooks/run", "bin/tool")] == [
        b"#!/bin/sh\n"
    ] * 2
    assert list_entry_names(web.path / "hooks") == ["run"]


def test_a_file_in_the_place_of_a_link_survives_a_repair(
    tree: InstalledTree, tmp_path: Path
) -> None:
    """Programs replace links to their data by files when they save by a rename."""
    staged = Staging.beside(tree.root.package(WEB))
    release = tree.root.package(WEB)
    release.mkdir()
    (release / "notes.json").write_text("mine")
    with staged:
        (staged.path / "IDENT").write_text(str(WEB))
        (staged.path / "notes.json").symlink_to("/nowhere")
        (staged.path / "other.json").symlink_to("/nowhere")
        assert staged.replace(release)
    assert (release / "notes.json").read_text() == "mine"
    assert (release / "other.json").is_symlink()


def test_repair_moves_aside_entries_of_the_wrong_file_type(
    tree: InstalledTree, tmp_path: Path
) -> None:
    """Docker creates a directory when a mounted file is missing. Any content in it is preserved."""
    artifact = make_artifact(
        tmp_path, metadata(WEB), {"app/run": b"x", "app/empty": b"x", "data/a": b"x"}
    )
    web = tree.install(artifact, trust)
    for name in ("app/run", "app/empty", "data/a"):
        (web.path / name).unlink()
    (web.path / "app/empty").mkdir()
    (web.path / "app/run").mkdir()
    (web.path / "app/run/orders.db").write_text("orders")
    (web.path / "data").rmdir()
    (web.path / "data").write_text("mine")
    tree.install(artifact, trust, again=True)
    assert {problem.path for problem in tree.verify(web, trust)} == {
        "app/run.changed/orders.db",
        "data.changed",
    }
    assert (web.path / "app/run.changed/orders.db").read_text() == "orders"


def test_missing_files_are_installed_again(tree: InstalledTree, tmp_path: Path) -> None:
    """Reinstalling works when the whole release or a single metafile is missing."""
    artifact = make_artifact(tmp_path, metadata(WEB), {"bin/a": b"a"})
    web = tree.install(artifact, trust, again=True)
    (web.path / "IDENT").unlink()
    assert tree.find(WEB) is None
    assert tree.install(artifact, trust, again=True) == web == tree.find(WEB)


def test_a_refused_artifact_leaves_a_damaged_release_as_it_is(
    tree: InstalledTree, tmp_path: Path
) -> None:
    artifact = make_artifact(tmp_path, metadata(WEB), {"bin/a": b"a"})
    web = tree.install(artifact, trust)
    artifact.write_bytes(artifact.read_bytes()[:-1] + b"x")
    with pytest.raises(TrustError):
        tree.install(artifact, trust, again=True)
    assert (web.path / "bin/a").read_bytes() == b"a"


def test_incomplete_release_directory_is_repaired(tree: InstalledTree, tmp_path: Path) -> None:
    """A directory without IDENT does not count as installed. Unrelated files in it are kept."""
    release = tree.root.package(WEB)
    release.mkdir(parents=True)
    (release / "orders.db").write_text("orders")
    assert tree.list() == []
    package = install(tree, tmp_path, metadata(WEB))
    assert (release / "orders.db").read_text() == "orders"
    assert tree.list() == [package]
    assert list_entry_names(release.parent) == [release.name]
