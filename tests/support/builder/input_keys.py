"""Minimal plans and helpers for testing the build cache key, a hash of all build inputs."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from builder.build import key_of, load, resolve_deps
from builder.execution.reporter import Reporter
from builder.plan.folder import locate
from tests.support.builder.repository import Repository

TOML_PLAN = "[package]\nname = 'app'\nversion = '1'\n"
FOLDER_PLAN = f"{TOML_PLAN}[[source]]\nfolder = 'src'\n"
SHELL_PLAN = "pkg_name=app\npkg_version=1\ndo_build() { :; }\ndo_install() { :; }\n"


def write_plan(repository: Repository, head: str, script: str = "true") -> Path:
    """Write a plan that starts with `head` and runs `script`. Return the application directory."""
    if head == SHELL_PLAN:
        repository.write("app/habitat/plan.sh", f"{head}do_prepare() {{\n{script}\n}}\n")
    else:
        repository.write("app/habitat/plan.toml", f"{head}[steps]\ninstall = '''{script}\n'''\n")
    return repository.top / "app"


def compute_key(repository: Repository, **changes: object) -> str | None:
    """Return the cache key of the repository's plan, with `changes` applied to the options."""
    options = replace(repository.options, **changes)  # type: ignore[arg-type]
    target = options.target
    location = locate(repository.top / "app", target)
    plan, _, _ = load(
        location, origin="acme", release="20260101000000", target=target, options=options
    )
    plan = replace(plan, origin="acme")
    return key_of(location, plan, resolve_deps(plan, options, target, Reporter()), options, target)
