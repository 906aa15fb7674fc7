"""Tests that packaged hooks and templates are compatible with Habitat, or are marked Stead-only."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from builder.build import build
from builder.execution.reporter import Reporter
from builder.plan.folder import Folder
from builder.plan.hooks import prepare_for_packaging
from builder.plan.model import Image, Plan, Service
from builder.plan.template import starter
from hart.template.engine import compile_template
from hart.template.habitat import restore
from tests.support.builder.workshop import Workshop

PLAN = Plan(origin="acme", name="web", version="1", service=Service(run="web {{sh cfg.port}}"))
NO_FILES = Folder(
    default_toml=None, schema=None, hooks={}, hook_files={}, config={}, config_install={}
)
# Habitat has no template variable `svc.leader_term`.
STEAD_ONLY_LINE = 'echo {{svc.leader_term}} >"$1"\n'


def test_run_command_becomes_a_habitat_compatible_hook() -> None:
    """Habitat lacks the `sh` helper, so it is rewritten. Stead restores the original text."""
    plan_files = prepare_for_packaging(PLAN, NO_FILES)
    text = plan_files.hooks["run"].decode()
    # The rewritten form is a comment with the original text, followed by standard helpers.
    assert "}}{{#if" in text
    assert restore(text) == "#!/bin/sh\nexec 2>&1\nexec web {{sh cfg.port}}\n"
    assert plan_files.stead_only == ()


def test_incompatible_templates_are_listed_with_file_and_line() -> None:
    plan_files = replace(
        NO_FILES,
        hooks={"init": f"#!/bin/sh\n{STEAD_ONLY_LINE}".encode()},
        config={"a/b.conf": b"{{#cfg.x}}1{{/cfg.x}}"},
    )
    plan_files = prepare_for_packaging(PLAN, plan_files)
    assert [reason.rpartition(": ")[0] for reason in plan_files.stead_only] == [
        "hooks/init:2",
        "config/a/b.conf:1",
    ]


@pytest.mark.parametrize("minimal", [True, False])
def test_starter_plan_is_compatible_with_habitat(tmp_path: Path, minimal: bool) -> None:
    workshop = Workshop(tmp_path)
    files = starter("hello", None, minimal=minimal, shell=False, folder="hello")
    built = workshop.build(
        workshop.plan(
            files.pop("plan.toml"),
            **{name.replace("/", "__"): text for name, text in files.items()},
        )
    )
    assert "STEAD_ONLY" not in workshop.metafiles(built)
    run = (workshop.install(built).path / "hooks" / "run").read_text()
    # The `sh` helper may appear only in the comments that preserve the original text.
    assert "{{sh" not in run.replace("{{!-- stead: {{sh", "")


def test_stead_only_package_is_marked_in_output_and_metadata(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    workshop = Workshop(tmp_path)
    plan = '[package]\nname = "web"\nversion = "1"\n[service]\nuser = "hab"\n'
    plan_dir = workshop.plan(
        plan, hooks__run="#!/bin/sh\nexec web\n", hooks__init="#!/bin/sh\n" + STEAD_ONLY_LINE
    )
    built = build(plan_dir, workshop.options, Reporter())
    assert "hooks/init:2: only Stead can run this package" in capfd.readouterr().err
    assert workshop.metafiles(built)["STEAD_ONLY"].startswith(b"hooks/init:2: leader_term")
    assert workshop.install(built).metadata.stead_only[0].startswith("hooks/init:2: ")


@pytest.mark.parametrize("config", [{}, {"env": {"A": "b"}}])
def test_default_command_of_an_image_needs_no_env_table(config: dict[str, object]) -> None:
    plan = replace(PLAN, service=Service(), image=Image(archive="a.tar"))
    text = prepare_for_packaging(plan, NO_FILES).hooks["run"].decode()
    script = compile_template(text, name="run", strict=True, hook=True).render({"cfg": config})
    assert ("export" in script) == bool(config)
