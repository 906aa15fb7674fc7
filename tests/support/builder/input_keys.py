"""DESCRIBE ME."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from builder.build import key_of, load, resolve_deps
from builder.execution.reporter import Reporter
from builder.plan.folder import locate
from tests.support.builder.repository import Repository

TOML = "[package]\nname = 'app'\nversion = '1'\n"
FOLDER = f"{TOML}[[source]]\nfolder = 'src'\n"
SHELL = "pkg_name=app\npkg_version=1\ndo_build() { :; }\ndo_install() { :; }\n"


def write_plan(repository: Repository, head: str, script: str = "true") -> Path:
    if head == SHELL:
        repository.write("app/habitat/plan.sh", f"{head}do_prepare() {{\n{script}\n}}\n")
    else:
        repository.write("app/habitat/plan.toml", f"{head}[steps]\ninstall = '''{script}\n'''\n")
    return repository.top / "app"


def compute_key(repository: Repository, **changes: object) -> str | None:
    options = replace(repository.options, **changes)  # type: ignore[arg-type]
    target = options.target
    place = locate(repository.top / "app", target)
    plan, _, _ = load(
        place, origin="acme", release="20260101000000", target=target, options=options
    )
    plan = replace(plan, origin="acme")
    return key_of(place, plan, resolve_deps(plan, options, target, Reporter()), options, target)
