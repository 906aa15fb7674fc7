"""Tests for locating, reading and hashing a plan's directory.

An error's `next` is its suggested next step.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from builder.plan.folder import digest, locate, read_folder
from steadlib.errors import NotFoundError, PlanError
from tests.support.errors import raises_error

TARGET = "x86_64-linux"


@pytest.mark.parametrize(
    "relative_path",
    [
        "plan.toml",
        "plan.sh",
        "habitat/plan.toml",
        f"{TARGET}/plan.toml",
        f"habitat/{TARGET}/plan.sh",
    ],
)
def test_a_plan_is_found_where_habitat_looks(tmp_path: Path, relative_path: str) -> None:
    path = tmp_path / relative_path
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch()
    location = locate(tmp_path, TARGET)
    assert (location.file, location.directory, location.context) == (path, path.parent, tmp_path)
    assert locate(path, TARGET).file == path


def test_target_specific_plan_takes_precedence(tmp_path: Path) -> None:
    for relative_path in ("plan.toml", f"{TARGET}/plan.toml"):
        (tmp_path / relative_path).parent.mkdir(exist_ok=True)
        (tmp_path / relative_path).touch()
    assert locate(tmp_path, TARGET).file == tmp_path / TARGET / "plan.toml"


def test_missing_or_ambiguous_plan_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(NotFoundError):
        locate(tmp_path, TARGET)
    with pytest.raises(NotFoundError):
        locate(tmp_path / "nowhere", TARGET)
    (tmp_path / "plan.toml").touch()
    (tmp_path / "plan.sh").touch()
    with pytest.raises(PlanError, match=r"plan\.toml, plan\.sh"):
        locate(tmp_path, TARGET)


def test_hook_extension_is_stripped_and_editor_backups_are_ignored(tmp_path: Path) -> None:
    (tmp_path / "hooks").mkdir()
    (tmp_path / "hooks/run.sh").write_text("#!/bin/sh\n")
    (tmp_path / "config/sub").mkdir(parents=True)
    for name in ("a.conf", "a.conf~", "a.conf.bak", ".a.conf.swp", "sub/b.conf"):
        (tmp_path / "config" / name).write_text("x")
    folder = read_folder(tmp_path, schema_file="config.schema.json")
    assert folder.hooks == {"run": b"#!/bin/sh\n"}
    assert list(folder.config) == ["a.conf", "sub/b.conf"]
    assert folder.default_toml is None


def test_duplicate_hook_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "hooks").mkdir()
    (tmp_path / "hooks/run").write_bytes(b"a\n")
    (tmp_path / "hooks/run.sh").write_bytes(b"b\n")
    with raises_error("plan", thing=f"{tmp_path}/hooks"):
        read_folder(tmp_path, schema_file="s")


def test_bom_and_crlf_are_normalized(tmp_path: Path) -> None:
    """A shell cannot run a hook with either. Configuration templates keep their line endings."""
    for name in ("default.toml", "s", "hooks/run", "config/a", "config_install/b"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(b"\xef\xbb\xbfone\r\ntwo\r\n")
    folder = read_folder(tmp_path, schema_file="s")
    assert (folder.default_toml, folder.schema, folder.hooks) == (
        "one\ntwo\n",
        "one\ntwo\n",
        {"run": b"one\ntwo\n"},
    )
    assert (folder.config, folder.config_install) == (
        {"a": b"one\r\ntwo\r\n"},
        {"b": b"one\r\ntwo\r\n"},
    )


def test_utf16_file_is_rejected_with_conversion_advice(tmp_path: Path) -> None:
    (tmp_path / "default.toml").write_text("a = 1\n", encoding="utf-16")
    with raises_error("format", encoding="UTF-16") as caught:
        read_folder(tmp_path, schema_file="s")
    assert "iconv" in caught.value.next


@pytest.mark.parametrize(
    "name", [".DS_Store", ".gitkeep", ".gitignore", "._run", "run~", ".run.swp", "#run#", ".#run"]
)
def test_desktop_git_and_editor_files_are_ignored(tmp_path: Path, name: str) -> None:
    """Other dotfiles, such as .env, are treated as configuration."""
    for relative_path in ("hooks", "config", "config/sub", "config_install"):
        (tmp_path / relative_path).mkdir()
        (tmp_path / relative_path / name).write_bytes(b"\0\0\0\1Bud1\377")
    (tmp_path / "hooks/.anything.sh").write_text("x")
    (tmp_path / "config/.env").write_text("x")
    folder = read_folder(tmp_path, schema_file="s")
    assert (folder.hooks, folder.config, folder.config_install) == ({}, {".env": b"x"}, {})


@pytest.mark.parametrize("name", ["default.toml", "s", "config", "hooks"])
def test_dangling_symlink_is_an_error(tmp_path: Path, name: str) -> None:
    """Ignoring it would silently produce an incomplete package."""
    (tmp_path / name).symlink_to("away")
    with pytest.raises(PlanError, match="link"):
        read_folder(tmp_path, schema_file="s")


def test_symlink_to_outside_the_plan_directory_is_rejected(tmp_path: Path) -> None:
    """An untrusted plan must not be able to package /etc/shadow."""
    plan = tmp_path / "plan"
    (plan / "config").mkdir(parents=True)
    (tmp_path / "secret").write_text("x")
    (plan / "config/a").symlink_to(tmp_path / "secret")
    with raises_error("plan", reason="outside_directory"):
        read_folder(plan, schema_file="s")


def test_digest_depends_only_on_build_inputs(tmp_path: Path) -> None:
    """Names, content and executable bits count. Results, mtimes and the Stead root do not."""
    plan = tmp_path / "plan"
    (plan / "config").mkdir(parents=True)
    file = plan / "config/a"
    file.write_text("1")
    digests = [digest(plan, without=[plan / "root"])]

    def has_digest_changed() -> bool:
        digests.append(digest(plan, without=[plan / "root"]))
        return digests[-1] != digests[-2]

    assert not has_digest_changed()
    file.write_text("2")
    assert has_digest_changed()
    file.chmod(0o755)
    assert has_digest_changed()
    file.rename(plan / "config/b")
    assert has_digest_changed()
    for name in ("results", ".git", "root"):
        (plan / name).mkdir()
        (plan / name / "x").write_text("x")
    assert not has_digest_changed()
    # Only the top-level results directory is ignored.
    (plan / "tests/results").mkdir(parents=True)
    (plan / "tests/results/expected").write_text("x")
    assert has_digest_changed()
    (plan / "link").symlink_to("config")
    assert has_digest_changed()
    (plan / "link").unlink()
    (plan / "link").symlink_to("tests")
    assert has_digest_changed()


def test_digest_covers_linked_external_file_but_is_none_for_external_directory(
    tmp_path: Path,
) -> None:
    """An external directory could change undetected."""
    plan = tmp_path / "plan"
    plan.mkdir()
    (tmp_path / "common").write_text("1")
    (plan / "link").symlink_to("../common")
    before = digest(plan, without=[])
    (tmp_path / "common").write_text("2")
    assert digest(plan, without=[]) != before
    (plan / "patches").symlink_to("..")
    assert digest(plan, without=[]) is None


def test_config_subdirectory_named_results_is_included(tmp_path: Path) -> None:
    (tmp_path / "config/results").mkdir(parents=True)
    (tmp_path / "config/results/a").write_text("x")
    assert read_folder(tmp_path, schema_file="s").config == {"results/a": b"x"}


@pytest.mark.parametrize("relative_path", ["hooks/init", "config/a"])
def test_fifo_is_rejected(tmp_path: Path, relative_path: str) -> None:
    """Reading a FIFO would block forever."""
    (tmp_path / relative_path).parent.mkdir()
    os.mkfifo(tmp_path / relative_path)
    with raises_error("plan", reason="not_a_file"):
        read_folder(tmp_path, schema_file="s")
