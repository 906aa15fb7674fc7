"""Tests for the warning about `reload` keys in files whose changes restart the service."""

import json
import shutil
from dataclasses import replace

import pytest

from builder.plan.checks import check_plan_directory, check_reloadable_keys
from builder.plan.folder import Folder, read_folder
from builder.plan.model import Image
from builder.plan.plan_toml import read_plan
from builder.runtimes.included.provide import PLANS
from hart.config.schema import Schema
from tests.support.paths import PROJECT

RELOAD = {"reload": True}
PROPERTIES = {
    "port": RELOAD,
    "accounts": RELOAD,
    "log": {"properties": {"level": RELOAD, "file": {}}},
    "users": {"additionalProperties": {"properties": {"password": RELOAD, "home": {}}}},
    "env": {"additionalProperties": RELOAD},
}
PLAN = read_plan(
    """
    package = { name = "web", version = "1" }
    service.run = "exec web {{sh cfg.port}}"
    process.worker.run = "exec work {{sh cfg.port}}"
    """,
    thing="plan",
)
SHIPPED = sorted([*PROJECT.glob("plans/*/plan.toml"), *PLANS.glob("*/plan.toml")])


def make_folder(hooks, config=None):
    return Folder(
        default_toml=None,
        schema=json.dumps({"properties": PROPERTIES}),
        hooks={name: text.encode() for name, text in hooks.items()},
        hook_files={name: f"{name}.sh" for name in hooks},
        config=config or {},
        config_install={},
    )


@pytest.mark.parametrize(
    ("text", "is_reported"),
    [
        ("{{sh cfg.port}}", True),
        ("{{cfg.name}} {{svc.me.cfg.name}} {{! cfg.port }}", False),
        ("{{#if (eq cfg.port 1)}}a{{/if}}", True),
        ("{{#if cfg.name}}{{else}}{{cfg.port}}{{/if}}", True),
        ("{{cfg.accounts.shop.password}}", True),
        ("{{#each cfg.accounts}}{{@key}}{{/each}}", True),
        ("{{#each cfg.env}}{{@key}}{{/each}}", True),
        ("{{#each cfg.users}}{{@key}} {{home}}{{/each}}", False),
        ("{{#each cfg.users}}{{password}}{{/each}}", True),
        ("{{#each cfg.users as |user name|}}{{name}} {{user.home}}{{/each}}", False),
        ("{{#each cfg.users as |user|}}{{#with home}}{{user.password}}{{/with}}{{/each}}", True),
        ("{{#each cfg.log}}{{this}}{{/each}}", True),
        ("{{#each bind.db.members}}{{cfg.port}}{{/each}}", False),
        ("{{#each bind.db.members}}{{../cfg.port}}{{/each}}", True),
        ("{{#each bind.db.members}}{{else}}{{cfg.port}}{{/each}}", True),
        ("{{#with cfg.log}}{{file}}{{/with}}", False),
        ("{{#with cfg.log}}{{level}}{{/with}}", True),
        ("{{#with sys}}{{@root.cfg.port}}{{/with}}", True),
        ("{{toJson cfg.log}}", True),
        ("{{toToml cfg}}", True),
        ('{{lookup cfg.log "file"}}', False),
        ('{{#with (lookup cfg "log")}}{{level}}{{/with}}', True),
        ("{{lookup cfg.log sys.hostname}}", True),
        ("{{lookup sys cfg.port}}", True),
    ],
)
def test_keys_are_followed_through_blocks_and_helpers(text, is_reported):
    folder = make_folder({"post-run": f"#!/bin/sh\n{text}", "reconfigure": ""})
    findings = set(check_reloadable_keys(PLAN, folder))
    places = {(finding.file, finding.line, finding.severity) for finding in findings}
    assert places == ({("hooks/post-run.sh", 2, "warning")} if is_reported else set())
    assert findings <= set(check_plan_directory(PLAN, folder, strict=True))


def test_a_reconfigure_hook_covers_only_commands_and_configuration_files():
    def list_files(*hooks):
        config = {"a": b"{{#with cfg}}{{> b}}{{/with}}", "b": b"{{port}}"}
        folder = make_folder(dict.fromkeys(hooks, "{{cfg.port}}"), config)
        plan = replace(PLAN, image=Image(archive="a.tar"))
        return {finding.file for finding in check_reloadable_keys(plan, folder)}

    always = {"hooks/init.sh", "plan.toml [image] ports"}
    assert list_files("init", "health-check", "reconfigure") == always
    assert list_files("init", "health-check") == always | {
        "config/a",
        "plan.toml [service] run",
        "plan.toml [process.worker] run",
    }


@pytest.mark.parametrize("path", SHIPPED, ids=lambda path: str(path.parent.relative_to(PROJECT)))
def test_shipped_plans_need_no_restart_for_reloadable_keys(path, tmp_path):
    """A plan with a reconfigure hook and no marks promises to apply every key."""
    text = path.read_text().replace("%version%", "1").replace("%debs%", "php")
    text = text.replace("%extensions%", "")
    plan = read_plan(text, thing=str(path))
    directory = shutil.copytree(path.parent, tmp_path / "plan")  # This resolves the symlinks.
    folder = read_folder(directory, schema_file=plan.schema_file)
    marks = Schema.load(folder.schema or "{}", thing=plan.name).reloads()
    if "reconfigure" in folder.hooks and not marks:
        assert "cfg." not in (plan.service.run or folder.hooks["run"].decode())
        folder = replace(folder, schema=json.dumps({"additionalProperties": RELOAD}))
    assert list(check_reloadable_keys(plan, folder)) == []
