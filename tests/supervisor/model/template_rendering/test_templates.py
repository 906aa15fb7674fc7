"""Tests for loading, rendering and writing the hook and configuration templates of a package."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from hart.runtime.service_dir import make_directories, write_rendered_files
from steadlib.errors import LimitError, StorageError, TemplateError
from steadlib.linux.account import get_current_account
from supervisor.model.template_rendering.templates import TEMPLATE_FILE_MAX, load_templates
from tests.support.errors import raises_error

CONTEXT = {"cfg": {"word": "x"}}


def write_package(path: Path, **files: str | bytes) -> Path:
    """Write a package's files. In keyword names, `__` stands for `/` and `_DOT_` for a dot."""
    for name, content in files.items():
        file = path / name.replace("__", "/").replace("_DOT_", ".")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content if isinstance(content, bytes) else content.encode())
    return path


@pytest.fixture
def service_dir(tmp_path: Path) -> Path:
    directory = tmp_path / "svc" / "web"
    make_directories(directory, get_current_account())
    return directory


def test_templates_are_loaded_rendered_and_written(tmp_path: Path, service_dir: Path) -> None:
    source = write_package(
        tmp_path / "p",
        hooks__run="run {{cfg.word}}",
        hooks__notes_DOT_txt="no hook",
        config__a__b="{{cfg.word}}",
    )
    loaded = load_templates(source, config_from=None, strict=True)
    assert loaded.hooks == {"run"}
    rendered = loaded.render(CONTEXT)
    assert rendered == {"hooks/run": b"run x", "run": b"run x", "config/a/b": b"x"}
    write_rendered_files(service_dir, rendered, get_current_account(), previous_paths=[])
    assert (service_dir / "config/a/b").read_bytes() == b"x"
    assert os.access(service_dir / "run", os.X_OK)
    assert (service_dir / "config/a/b").stat().st_mode & 0o777 == 0o740


def test_symlink_out_of_the_package_is_ignored(tmp_path: Path) -> None:
    source = write_package(tmp_path / "p", hooks__run="x")
    (source / "config").mkdir()
    (source / "config" / "shadow").symlink_to("/etc/shadow")
    assert "config/shadow" not in load_templates(source, config_from=None, strict=True).templates


def test_undefined_value_fails_only_in_strict_mode(tmp_path: Path) -> None:
    source = write_package(tmp_path / "p", hooks__run="x", config__a="{{cfg.nothing}}")
    with raises_error("undefined_template_name", expression="cfg.nothing"):
        load_templates(source, config_from=None, strict=True).render(CONTEXT)
    assert load_templates(source, config_from=None, strict=False).render(CONTEXT)["config/a"] == b""


def test_template_must_be_utf8_and_within_the_size_limit(tmp_path: Path) -> None:
    with pytest.raises(TemplateError, match="UTF-8"):
        load_templates(
            write_package(tmp_path / "a", config__a=b"\xff"), config_from=None, strict=True
        )
    with pytest.raises(LimitError):
        load_templates(
            write_package(tmp_path / "b", config__a=b"x" * (TEMPLATE_FILE_MAX + 1)),
            config_from=None,
            strict=True,
        )


def test_package_needs_a_run_hook_or_a_plain_run_file(tmp_path: Path) -> None:
    assert load_templates(
        write_package(tmp_path / "a", run="#!/bin/sh"), config_from=None, strict=True
    ).render(CONTEXT) == {"run": b"#!/bin/sh"}
    with raises_error("template", thing="service"):
        load_templates(
            write_package(tmp_path / "b", config__a=""), config_from=None, strict=True
        ).render(CONTEXT)


def test_bom_is_stripped_from_hooks_but_not_config_files(tmp_path: Path) -> None:
    """A byte order mark breaks a shebang line.

    Configuration files are left as their author wrote them.
    """
    source = write_package(
        tmp_path / "p", hooks__run=b"\xef\xbb\xbf#!/bin/sh\n", config__a=b"\xef\xbb\xbfa"
    )
    rendered = load_templates(source, config_from=None, strict=True).render(CONTEXT)
    assert (rendered["hooks/run"], rendered["config/a"]) == (b"#!/bin/sh\n", b"\xef\xbb\xbfa")


def test_dangling_config_symlink_is_an_error(tmp_path: Path) -> None:
    """Otherwise, the service would start without its configuration while a disk is unmounted."""
    source = write_package(tmp_path / "p", hooks__run="run")
    (source / "config").symlink_to(tmp_path / "away")
    with pytest.raises(StorageError):
        load_templates(source, config_from=None, strict=True)


def test_editor_files_in_a_plan_directory_are_ignored(tmp_path: Path) -> None:
    """Builds ignore them too. A backup file must not replace the hook."""
    plan = write_package(tmp_path / "plan", config__a="new")
    (plan / "hooks").mkdir(exist_ok=True)
    (plan / "hooks/run.sh").write_text("new")
    (plan / "hooks/run.sh~").write_text("old")
    (plan / "config/.DS_Store").write_bytes(b"\xff")
    rendered = load_templates(tmp_path / "none", config_from=plan, strict=True).render(CONTEXT)
    assert (rendered["hooks/run"], [name for name in rendered if "config" in name]) == (
        b"new",
        ["config/a"],
    )


def test_a_hook_with_its_current_name_wins_over_the_habitat_1_name(tmp_path: Path) -> None:
    """Habitat 1 spelled hook names with underscores instead of hyphens."""
    files = {"hooks__post-run": "new", "hooks__post_run": "old", "hooks__post_stop": "old"}
    source = write_package(tmp_path, hooks__run="", **files)
    rendered = load_templates(source, config_from=None, strict=False).render(CONTEXT)
    assert (rendered["hooks/post-run"], rendered["hooks/post-stop"]) == (b"new", b"old")
