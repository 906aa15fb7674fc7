"""Rendered files: written whole, only what differs, never through a link of somebody else."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from hart.runtime.service_dir import make_directories, write_rendered_files
from steadlib.errors import LimitError, StorageError, TemplateError
from steadlib.linux.account import get_current_account
from supervisor.model.template_rendering.templates import TEMPLATE_FILE_MAX, load_templates

CONTEXT = {"cfg": {"word": "x"}}


def package(path: Path, **files: str | bytes) -> Path:
    for name, content in files.items():
        file = path / name.replace("__", "/").replace("_DOT_", ".")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content if isinstance(content, bytes) else content.encode())
    return path


@pytest.fixture
def service(tmp_path: Path) -> Path:
    made = tmp_path / "svc" / "web"
    make_directories(made, get_current_account())
    return made


def test_templates_are_found_rendered_and_put(tmp_path: Path, service: Path) -> None:
    source = package(
        tmp_path / "p",
        hooks__run="run {{cfg.word}}",
        hooks__notes_DOT_txt="no hook",
        config__a__b="{{cfg.word}}",
    )
    loaded = load_templates(source, config_from=None, strict=True)
    assert loaded.hooks == {"run"}
    rendered = loaded.render(CONTEXT)
    assert rendered == {"hooks/run": b"run x", "run": b"run x", "config/a/b": b"x"}
    write_rendered_files(service, rendered, get_current_account(), previous_paths=[])
    assert (service / "config/a/b").read_bytes() == b"x"
    assert os.access(service / "run", os.X_OK)
    assert (service / "config/a/b").stat().st_mode & 0o777 == 0o740


def test_links_do_not_lead_out_of_a_package(tmp_path: Path) -> None:
    source = package(tmp_path / "p", hooks__run="x")
    (source / "config").mkdir()
    (source / "config" / "shadow").symlink_to("/etc/shadow")
    assert "config/shadow" not in load_templates(source, config_from=None, strict=True).templates


def test_a_template_that_fails_writes_nothing(tmp_path: Path) -> None:
    source = package(tmp_path / "p", hooks__run="x", config__a="{{cfg.nothing}}")
    with pytest.raises(TemplateError, match="nothing"):
        load_templates(source, config_from=None, strict=True).render(CONTEXT)
    assert load_templates(source, config_from=None, strict=False).render(CONTEXT)["config/a"] == b""


def test_templates_are_bounded_text(tmp_path: Path) -> None:
    with pytest.raises(TemplateError, match="UTF-8"):
        load_templates(package(tmp_path / "a", config__a=b"\xff"), config_from=None, strict=True)
    with pytest.raises(LimitError):
        load_templates(
            package(tmp_path / "b", config__a=b"x" * (TEMPLATE_FILE_MAX + 1)),
            config_from=None,
            strict=True,
        )


def test_a_plain_run_file_is_taken_and_without_any_run_it_is_no_service(tmp_path: Path) -> None:
    assert load_templates(
        package(tmp_path / "a", run="#!/bin/sh"), config_from=None, strict=True
    ).render(CONTEXT) == {"run": b"#!/bin/sh"}
    with pytest.raises(TemplateError, match="neither a run hook"):
        load_templates(package(tmp_path / "b", config__a=""), config_from=None, strict=True).render(
            CONTEXT
        )


def test_a_hook_loses_the_byte_order_mark_and_a_configuration_file_keeps_it(tmp_path: Path) -> None:
    """Behind a mark the kernel does not find the interpreter; what the program reads is its
    author's.
    """
    source = package(
        tmp_path / "p", hooks__run=b"\xef\xbb\xbf#!/bin/sh\n", config__a=b"\xef\xbb\xbfa"
    )
    rendered = load_templates(source, config_from=None, strict=True).render(CONTEXT)
    assert (rendered["hooks/run"], rendered["config/a"]) == (b"#!/bin/sh\n", b"\xef\xbb\xbfa")


def test_templates_behind_a_dangling_link_are_not_left_out(tmp_path: Path) -> None:
    """Else the service would start without its configuration while a disk is away."""
    source = package(tmp_path / "p", hooks__run="run")
    (source / "config").symlink_to(tmp_path / "away")
    with pytest.raises(StorageError):
        load_templates(source, config_from=None, strict=True)


def test_what_an_editor_leaves_in_the_folder_of_a_plan_is_not_read(tmp_path: Path) -> None:
    """As the build leaves it out: a copy must not take the place of the hook."""
    plan = package(tmp_path / "plan", config__a="new")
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
    files = {"hooks__post-run": "new", "hooks__post_run": "old", "hooks__post_stop": "old"}
    source = package(tmp_path, hooks__run="", **files)
    rendered = load_templates(source, config_from=None, strict=False).render(CONTEXT)
    assert (rendered["hooks/post-run"], rendered["hooks/post-stop"]) == (b"new", b"old")
