"""Tests for fetching and verifying the packages in a package-lock.json."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from builder.plan.source import LockSource
from builder.source.lock_files.locked import LockFetch
from builder.source.lock_files.npm import (
    Entry,
    copy_cached_packages,
    find_manifests,
    inputs,
    iter_content_paths,
    read_lock_entries,
    require_hashes,
)
from steadlib.errors import PlanError, TrustError
from tests.support.builder.npm_project import PLAN, write_lock_file, write_ms_project
from tests.support.builder.package_managers import FETCH_CONTEXT, SHA512, needs_npm
from tests.support.builder.workshop import RELEASE, Workshop

HASHLESS = {
    "node_modules/a": {"version": "1.0.0"},
    "node_modules/a/node_modules/@b/c": {"version": "1.0.0"},
}


@needs_npm
@pytest.mark.network
@pytest.mark.parametrize("address", [True, False])
def test_npm_ci_installs_the_locked_packages_without_a_network(
    tmp_path: Path, *, address: bool
) -> None:
    workshop, environ = (
        Workshop(tmp_path),
        dict(os.environ) | {"npm_config_cache": str(tmp_path / "cache")},
    )
    folder = workshop.plan(PLAN)
    write_ms_project(folder, has_resolved_url=address)
    built = workshop.build(folder, environ=environ)
    assert (workshop.install(built).path / "node_modules/ms/index.js").is_file()
    assert not (folder / "node_modules").exists()
    write_ms_project(folder, "sha512-" + "A" * 86 + "==")
    with pytest.raises(TrustError, match="checksum mismatch"):
        workshop.build(folder, environ=environ, release=str(int(RELEASE) + 1))


@needs_npm
@pytest.mark.network
def test_dev_dependencies_are_fetched_regardless_of_node_env(tmp_path: Path) -> None:
    """Build steps need them, and `NODE_ENV=production` is common on servers and in images."""
    workshop, folder = Workshop(tmp_path), tmp_path / "plan"
    workshop.plan(PLAN)
    write_ms_project(folder)
    for name in ("package.json", "package-lock.json"):
        text = (folder / name).read_text().replace('"dependencies"', '"devDependencies"')
        (folder / name).write_text(
            text.replace('"version": "2.1.3"', '"version": "2.1.3", "dev": true')
        )
    environ = dict(os.environ) | {
        "npm_config_cache": str(tmp_path / "cache"),
        "NODE_ENV": "production",
        "npm_config_omit": "dev",
    }
    assert (
        workshop.install(workshop.build(folder, environ=environ)).path / "node_modules/ms/index.js"
    ).is_file()


def test_workspace_manifests_are_inputs_of_the_lock_file(tmp_path: Path) -> None:
    file = write_lock_file(
        tmp_path,
        {"web": {"version": "1"}, "node_modules/web": {"resolved": "web", "link": True}},
        workspaces=["web"],
    )
    (tmp_path / "web").mkdir()
    (tmp_path / "web/package.json").write_text("{}")
    assert {
        path.relative_to(tmp_path).as_posix()
        for path in find_manifests(file, read_lock_entries(file))
    } == {
        "package-lock.json",
        "package.json",
        "web/package.json",
    }
    before = inputs(file, FETCH_CONTEXT)
    (tmp_path / "web/package.json").write_text('{"name": "web"}')
    assert inputs(file, FETCH_CONTEXT) != before


def test_all_packages_without_a_hash_are_reported_together(tmp_path: Path) -> None:
    """A workspace member (`web`) and a bundled package (`d`) need no hash."""
    file = write_lock_file(
        tmp_path,
        HASHLESS
        | {
            "node_modules/ms": {"integrity": SHA512},
            "web": {},
            "node_modules/d": {"inBundle": True},
        },
    )
    with pytest.raises(PlanError, match="no hash for 2 packages: @b/c, a"):
        require_hashes(file.name, read_lock_entries(file))


def test_packages_from_git_are_refused(tmp_path: Path) -> None:
    """npm would run their scripts to fetch them."""
    file = write_lock_file(
        tmp_path,
        {
            "node_modules/a": {
                "resolved": "git+ssh://git@example.org/a.git#0123",
                "integrity": SHA512,
            }
        },
    )
    with pytest.raises(PlanError, match="from git, which npm cannot verify: a"):
        require_hashes(file.name, read_lock_entries(file))


def test_lock_files_of_npm_6_are_read(tmp_path: Path) -> None:
    file = tmp_path / "package-lock.json"
    inner = {"version": "1.0.0", "integrity": SHA512}
    file.write_text(
        json.dumps(
            {
                "lockfileVersion": 1,
                "dependencies": {
                    "a": {"version": "2.0.0", "integrity": SHA512, "dependencies": {"b": inner}}
                },
            }
        )
    )
    assert [(entry.name, entry.location) for entry in read_lock_entries(file)] == [
        ("a", "node_modules/a"),
        ("b", "node_modules/a/node_modules/b"),
    ]


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"lockfileVersion": 3, "packages": 3}'])
def test_invalid_lock_file_is_rejected(tmp_path: Path, text: str) -> None:
    (tmp_path / "package-lock.json").write_text(text)
    with pytest.raises(PlanError, match="cannot be read"):
        read_lock_entries(tmp_path / "package-lock.json")


def test_integrity_hashes_map_to_npm_cache_paths() -> None:
    """The path is the digest in hexadecimal. The malformed second hash is skipped."""
    assert list(iter_content_paths("sha1-2jmj7l5rSw0yVb/vlWAYkK/YBwk= sha512-_")) == [
        "sha1/da/39/a3ee5e6b4b0d3255bfef95601890afd80709"
    ]


def test_packages_of_an_earlier_fetch_are_not_fetched_again(tmp_path: Path) -> None:
    (content_path,) = iter_content_paths(SHA512)
    cached_file = tmp_path / "locked/0123/_cacache/content-v2" / content_path
    cached_file.parent.mkdir(parents=True)
    cached_file.write_text("ms")
    output_dir = tmp_path / "locked/.fetch-1/files"
    output_dir.mkdir(parents=True)
    file = tmp_path / "package-lock.json"
    lock = LockFetch(
        source=LockSource(path=file.name),
        lock_file=file,
        output_dir=output_dir,
        work_dir=output_dir.parent,
        context=FETCH_CONTEXT,
    )
    copy_cached_packages(
        lock,
        [
            Entry("ms", location="node_modules/ms", resolved="", integrity=SHA512),
            Entry("new", location="node_modules/new", resolved="", integrity="sha512-AAAA"),
        ],
    )
    assert [
        path.relative_to(output_dir / "_cacache/content-v2").as_posix()
        for path in output_dir.rglob("*")
        if path.is_file()
    ] == [content_path]
