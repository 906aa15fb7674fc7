"""builder/plan/hooks.py: hooks and templates as the package gets them."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from builder.build import build
from builder.execution.reporter import Reporter
from builder.plan.folder import Folder
from builder.plan.hooks import prepare_for_packaging
from builder.plan.model import Plan, Service
from builder.plan.template import starter
from hart.template.habitat import restore
from tests.support.builder.workshop import Workshop

PLAN = Plan(origin="acme", name="web", version="1", service=Service(run="web {{sh cfg.port}}"))
NOTHING = Folder(
    default_toml=None, schema=None, hooks={}, hook_files={}, config={}, config_install={}
)
TERM = 'echo {{svc.leader_term}} >"$1"\n'


def test_the_plans_run_becomes_a_hook_that_habitat_renders_too() -> None:
    """Without `sh`, which its engine does not have; ours gets the author's text back."""
    folder = prepare_for_packaging(PLAN, NOTHING)
    text = folder.hooks["run"].decode()
    assert "}}{{#if" in text
    assert restore(text) == "#!/bin/sh\nexec 2>&1\nexec web {{sh cfg.port}}\n"
    assert folder.stead_only == ()


def test_what_habitat_cannot_render_is_listed() -> None:
    """Of hooks and configuration files, with file and line."""
    folder = replace(
        NOTHING,
        hooks={"init": f"#!/bin/sh\n{TERM}".encode()},
        config={"a/b.conf": b"{{#cfg.x}}1{{/cfg.x}}"},
    )
    folder = prepare_for_packaging(PLAN, folder)
    assert [reason.rpartition(": ")[0] for reason in folder.stead_only] == [
        "hooks/init:2",
        "config/a/b.conf:1",
    ]


@pytest.mark.parametrize("minimal", [True, False])
def test_a_new_plan_makes_a_package_for_both_supervisors(tmp_path: Path, minimal: bool) -> None:
    """No label, and no `sh` that Habitat's would stumble over."""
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
    assert "{{sh" not in run.replace("{{!-- stead: {{sh", "")


def test_a_package_for_stead_alone_is_labelled(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """While it is built, and in the package itself."""
    workshop = Workshop(tmp_path)
    plan = '[package]\nname = "web"\nversion = "1"\n[service]\nuser = "hab"\n'
    folder = workshop.plan(
        plan, hooks__run="#!/bin/sh\nexec web\n", hooks__init="#!/bin/sh\n" + TERM
    )
    built = build(folder, workshop.options, Reporter())
    assert "hooks/init:2: only Stead can run this package" in capfd.readouterr().err
    assert workshop.metafiles(built)["STEAD_ONLY"].startswith(b"hooks/init:2: leader_term")
    assert workshop.install(built).metadata.stead_only[0].startswith("hooks/init:2: ")
