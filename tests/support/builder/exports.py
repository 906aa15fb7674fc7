"""Packages and helpers for tests of `stead pkg export`."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import click
from click.testing import CliRunner

from supervisor.systemd.systemd_unit import TEMPLATE_DIR
from tests.support.builder.workshop import Workshop
from tests.support.paths import PROJECT

WEB_PLAN = """
    [package]
    name = "web"
    version = "1.0.0"
    [steps]
    install = 'mkdir "$out/site" && echo hello >"$out/site/index.html"'
    [service]
    run = "python3 -m http.server {{cfg.port}} --bind 127.0.0.1 --directory {{sh pkg.path}}/site"
    [service.ready]
    http = "http://127.0.0.1:{{cfg.port}}/"
    [exports]
    http = "port"
    exposes = ["http"]
"""
STEAD_STUB_PLAN = f"""
    [package]
    name = "stead"
    version = "0.1.0"
    [steps]
    install = '''
    mkdir -p "$out/bin" "$out/stead"
    touch "$out/stead/pyvenv.cfg"
    units="$out/stead/lib/python3.0/site-packages/{TEMPLATE_DIR.relative_to(PROJECT)}"
    mkdir -p "$units" && echo "Environment=A=b" >"$units/stead.service"
    printf '#!/bin/sh\\necho "$$ $(id -u) $* $HAB_WEB"\\n' >"$out/bin/stead"
    chmod +x "$out/bin/stead"
    '''
"""


def create_export_workshop(base: Path) -> Workshop:
    """Return a workshop in which a small web service and a stub of Stead are installed."""
    workshop = Workshop(base)
    workshop.install(
        workshop.build(workshop.plan(WEB_PLAN, name="web", default_dot_toml="port = 8080\n"))
    )
    workshop.install(workshop.build(workshop.plan(STEAD_STUB_PLAN, name="stead")))
    return workshop


def export(command: click.Command, workshop: Workshop, to: Path, *options: str) -> dict[str, Any]:
    """Run an export command for the web service, and return its parsed JSON output."""
    arguments = [
        "acme/web",
        "--root",
        str(workshop.root.path),
        "--cache-key-path",
        str(workshop.keys.path),
        "-o",
        str(to),
        "--json",
        *options,
    ]
    result = CliRunner().invoke(command, arguments, catch_exceptions=False)
    return json.loads(result.stdout)  # type: ignore[no-any-return]
