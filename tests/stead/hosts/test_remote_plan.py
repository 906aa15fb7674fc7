"""Tests of exchanging files with a remote build host, which may update the build plan."""

import os
from pathlib import Path

import pytest

from stead.hosts.plan_files import stream_archive, update_plan_files
from steadlib.errors import FormatError
from tests.support.builder.tar_files import member, write_tar
from tests.support.packages.extraction import extract


def receive(project: Path, files: dict[str, bytes]) -> None:
    """Apply `files` to the project as if the build host had sent them back."""
    path = write_tar(project.parent / "a.tar", [(member(name), files[name]) for name in files], "w")
    with path.open("rb") as archive:
        # The dictionary has the files as they were originally sent to the build host.
        update_plan_files(archive, project, {"pylock.toml": b"original"}, sender="builder")


def test_only_files_that_the_builder_changed_are_replaced(tmp_path: Path) -> None:
    (tmp_path / "app/habitat").mkdir(parents=True)
    files = {"pylock.toml": b"original", "habitat/plan.toml": b"remote"}
    for name in files:
        (tmp_path / "app" / name).write_text("local")
    receive(tmp_path / "app", files)
    assert [(tmp_path / "app" / name).read_text() for name in files] == ["local", "remote"]


@pytest.mark.parametrize("name", ["habitat/shared/stray", "habitat/../stray", "stray"])
def test_nothing_is_written_outside_the_plan(tmp_path: Path, name: str) -> None:
    (tmp_path / "app/habitat").mkdir(parents=True)
    (tmp_path / "app/habitat/shared").symlink_to("../..")
    with pytest.raises(FormatError):
        receive(tmp_path / "app", {name: b"remote"})
    assert not list(tmp_path.rglob("stray"))


def test_a_named_pipe_in_the_project_does_not_fail_the_upload(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "app.py").touch()
    extract(b"".join(stream_archive(tmp_path, ["pipe", "app.py"])), tmp_path / "remote")
    assert [path.name for path in (tmp_path / "remote").iterdir()] == ["app.py"]
