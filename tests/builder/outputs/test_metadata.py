"""Tests for generating a package's run hook (its start script), service.toml and manifest.

`thing=` names the input in error messages.
"""

from __future__ import annotations

import re

import pytest

from builder.outputs.metadata import render_manifest, render_service_toml
from builder.plan.hooks import render_run_hook
from builder.plan.model import Plan, Probe, Service
from builder.plan.plan_toml import read_plan
from builder.plan.source import Pin, Scheme, Source
from hart.ident import Ident
from hart.metafiles import Metadata
from hart.runtime.probes import ProbeKind
from hart.target import Target
from hart.toml import loads
from tests.support.paths import PROJECT

ENVIRON = {"CFLAGS": "-I/x", "CPPFLAGS": "", "CXXFLAGS": "", "LDFLAGS": "", "LD_RUN_PATH": ""}


@pytest.mark.parametrize(
    ("run", "body"),
    [
        ("web -p {{cfg.port}}", "exec web -p {{cfg.port}}"),
        ("exec web", "exec web"),
        ("cd /x && exec web", "cd /x && exec web"),
        ("export A=1\nexec web\n", "export A=1\nexec web"),
        ("A=1 web", "A=1 exec web"),
        (
            "A=1 B='x y' C=\"$D;\" E={{sh cfg.e}}:{{cfg.f}} web -a=1",
            "A=1 B='x y' C=\"$D;\" E={{sh cfg.e}}:{{cfg.f}} exec web -a=1",
        ),
        ("web --title 'a;b|c' \"&\" \\; 2>&1", "exec web --title 'a;b|c' \"&\" \\; 2>&1"),
        (
            "web {{#each cfg.a as |a|}}{{sh a}} {{/each}}",
            "exec web {{#each cfg.a as |a|}}{{sh a}} {{/each}}",
        ),
        ("{{#if cfg.a}}strace {{/if}}web", "exec {{#if cfg.a}}strace {{/if}}web"),
        # A conditional assignment leaves no safe position for `exec`.
        ("{{#if cfg.a}}A=1 {{/if}}web", "{{#if cfg.a}}A=1 {{/if}}web"),
        ("{{pkg.path}}/bin/web \\\n  --a", "exec {{pkg.path}}/bin/web \\\n  --a"),
        ("A=$(date) web", "A=$(date) web"),
        ("web >log &", "web >log &"),
        (". /etc/default/web", ". /etc/default/web"),
        ("if true; then web; fi", "if true; then web; fi"),
        ("A=1", "A=1"),
        ("a=1 exec web", "a=1 exec web"),
    ],
)
def test_single_command_is_run_with_exec(run: str, body: str) -> None:
    """With `exec`, signals reach the service. Longer scripts are left unchanged."""
    assert render_run_hook(run) == f"#!/bin/sh\nexec 2>&1\n{body}\n"


def test_run_script_with_a_shebang_is_unchanged() -> None:
    assert (
        render_run_hook("#!/usr/bin/env python3\nprint(1)\n")
        == "#!/usr/bin/env python3\nprint(1)\n"
    )


def test_service_toml_contains_probes_and_settings() -> None:
    service = Service(
        ready=Probe(
            kind=ProbeKind.TCP, target="127.0.0.1:{{cfg.port}}", numbers={"deadline_s": 5.0}
        ),
        health=Probe(kind=ProbeKind.EXEC, target="true", numbers={"failures": 3.0}),
    )
    text = render_service_toml(service)
    assert text is not None
    ready, health = (
        {"tcp": "127.0.0.1:{{cfg.port}}", "deadline_s": 5.0},
        {"exec": "true", "failures": 3},
    )
    assert loads(text, thing="t") == {"ready": ready, "health": health}
    assert render_service_toml(Service()) is None
    assert loads(render_service_toml(Service(logs={"rate": 0})) or "", thing="it") == {
        "logs": {"rate": 0}
    }
    contained = Service(private_tmp=True, limits={"memory": "64 MiB", "cpu": 0.5})
    assert loads(render_service_toml(Service(drain={"wait_s": 2.0})) or "", thing="it") == {
        "drain": {"wait_s": 2.0}
    }
    assert loads(render_service_toml(contained) or "", thing="it") == {
        "private_tmp": True,
        "limits": {"memory": "64 MiB", "cpu": 0.5},
    }


def test_manifest_embeds_the_complete_plan() -> None:
    """A Markdown code fence in the plan must not close the manifest's own fence."""
    plan = Plan(
        origin="acme",
        name="web",
        version="1",
        license=("MIT",),
        sources=(
            Source(pins=(Pin(scheme=Scheme.URL, locator="https://e.org/x", sha256="a" * 64),)),
        ),
    )
    ident, dep = Ident.parse("acme/web/1/20260101000000"), Ident.parse("a/b/1/20260101000000")
    meta = Metadata(ident=ident, target=Target.X86_64_LINUX, deps=(dep,))
    text = render_manifest(plan, meta, environ=ENVIRON, source="[package]\n# ```\nname = 'web'\n")
    assert text.startswith(
        "# acme / web\nNo description provided\n\n* __Maintainer__: No maintainer provided\n"
        "* __Version__: 1\n"
    )
    assert "* __Dependencies__: `a/b/1/20260101000000`\n" in text
    assert f"* __SHA__: `{'a' * 64}`\n" in text
    assert text.endswith("## Plan Source\n\n````toml\n[package]\n# ```\nname = 'web'\n````\n")


def test_example_plan_in_the_reference_is_valid() -> None:
    page = (PROJECT / "docs/reference/plan.md").read_text()
    example = re.search(r"```toml\n(.*?)```", page, re.DOTALL)
    assert example is not None
    plan = read_plan(
        example[1].replace('sha256 = "…"', f'sha256 = "{"a" * 64}"'), thing="docs/reference/plan.md"
    )
    assert plan.service is not None
    assert plan.service.ready is not None
    assert plan.exposes == ("port",)
