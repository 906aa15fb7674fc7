"""Tests for seeding a service's data directory with the initial data from its package.

At build time, `link_data` moves each declared data path to INITIAL_DATA_DIR and replaces it with a
symlink into the service's data directory.
"""

from __future__ import annotations

import subprocess
from collections.abc import Collection
from pathlib import Path

import pytest

from builder.plan.data_links import link_data
from builder.plan.initial_data import INITIAL_DATA_DIR, find_overlapping_path, prepend_data_setup
from tests.support.errors import raises_error

DATA = ("app/data/", "app/notes.db", "app/src/state.json", "app/empty/", "lib/cache/new/")


def start_service(package: Path, service: Path, data: Collection[str] = DATA) -> None:
    """Run the package's start script as a supervisor does, which seeds the data directory."""
    text = prepend_data_setup("run", "#!/bin/sh\nexec 2>&1\necho started\n", data)
    text = text.replace("{{sh pkg.svc_data_path}}", str(service / "data")).replace(
        "{{sh pkg.path}}", str(package)
    )
    result = subprocess.run(["/bin/sh", "-c", text], capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout, result.stderr) == (0, "started\n", "")


def write_package(folder: Path, text: str) -> Path:
    for name in ("data/deep/a", "src/state.json", "src/program.py"):
        (folder / "app" / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / "app" / name).write_text(text)
    return folder


def test_data_survives_upgrade_and_rollback(tmp_path: Path) -> None:
    """Only the first release copies its initial data."""
    service = tmp_path / "svc"
    (service / "data").mkdir(parents=True)
    first, second = write_package(tmp_path / "1", "one"), write_package(tmp_path / "2", "two")
    for release in (first, second):
        # A build may link some of the paths before it links all of them.
        link_data(release, DATA[:2], service)
        link_data(release, DATA, service)
    start_service(first, service)
    assert (
        (first / "app/data/deep/a").read_text()
        == (first / "app/src/state.json").read_text()
        == "one"
    )
    assert (first / "app/empty").is_dir()
    assert (first / "lib/cache/new").is_dir()
    (first / "app/notes.db").write_text("kept")
    (first / "app/data/deep/a").write_text("changed")
    for release in (second, first):
        start_service(release, service)
        assert (release / "app/data/deep/a").read_text() == "changed"
        assert (release / "app/notes.db").read_text() == "kept"
    assert (second / INITIAL_DATA_DIR / "data/deep/a").read_text() == "two"
    assert (second / "app/src/program.py").read_text() == "two"


def test_widening_data_from_file_to_directory_seeds_the_other_files_once(tmp_path: Path) -> None:
    service, narrow, wide = tmp_path / "svc", ("app/src/state.json",), ("app/src/",)
    (service / "data").mkdir(parents=True)
    first, second = write_package(tmp_path / "1", "one"), write_package(tmp_path / "2", "two")
    for release, data in ((first, narrow), (second, wide)):
        link_data(release, data, service)
        start_service(release, service, data)
    # The existing file keeps the first release's content, and the second release adds the other.
    assert [(second / "app/src" / name).read_text() for name in ("state.json", "program.py")] == [
        "one",
        "two",
    ]
    # A file that the service deletes is not seeded again.
    (second / "app/src/program.py").unlink()
    start_service(second, service, wide)
    assert [path.name for path in (second / "app/src").iterdir()] == ["state.json"]


def test_dangling_symlink_in_data_directory_is_preserved(tmp_path: Path) -> None:
    """The operator moved the data to a disk that is not mounted. Seeding must not replace it."""
    service = tmp_path / "svc"
    (service / "data").mkdir(parents=True)
    for name in ("data", "state.json"):
        (service / "data" / name).symlink_to(tmp_path / "disk" / name)
    first = write_package(tmp_path / "1", "one")
    link_data(first, ("app/data/", "app/src/state.json"), service)
    start_service(first, service, ("app/data/", "app/src/state.json"))
    assert all((service / "data" / name).is_symlink() for name in ("data", "state.json"))


def test_existing_symlink_at_a_data_path_is_rejected(tmp_path: Path) -> None:
    """The plan created the symlink deliberately, so it must not be overwritten."""
    (tmp_path / "app").mkdir()
    (tmp_path / "app/data").symlink_to("/elsewhere")
    with raises_error("build", thing="app/data/ in the package"):
        link_data(tmp_path, ["app/data/"], tmp_path / "svc")


def test_run_hook_must_be_a_shell_script_if_data_paths_are_declared() -> None:
    with raises_error("plan", thing="hooks/run"):
        prepend_data_setup("run", "#!/usr/bin/env python3\n", DATA)
    assert (
        prepend_data_setup("post-run", "#!/usr/bin/env python3\n", DATA)
        == "#!/usr/bin/env python3\n"
    )
    assert prepend_data_setup("run", "#!/usr/bin/env python3\n", ()) == "#!/usr/bin/env python3\n"


@pytest.mark.parametrize(
    ("data", "inner"),
    [
        (["a/", "b"], None),
        (["app/a/", "app/a/b"], "a/b"),
        (["a", "a/"], "a"),
        (["app/a", "a"], "a"),
    ],
)
def test_overlapping_data_paths_are_detected(data: list[str], inner: str | None) -> None:
    """Paths are compared without their `app/` prefix. `inner` is the nested or repeated path."""
    assert find_overlapping_path(data) == inner
