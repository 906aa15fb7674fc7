"""A sample npm project and a plan that builds it without network access."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

from tests.support.builder.package_managers import SHA512

PLAN = """
    [package]
    name = "shop"
    version = "1"
    [build]
    network = false
    [[source]]
    folder = "."
    [[source]]
    lock = "package-lock.json"
    [steps]
    build = "npm ci"
    install = 'cp -r node_modules "$out/"'
    """


def write_lock_file(
    folder: Path, packages: dict[str, dict[str, object]], **manifest_fields: object
) -> Path:
    """Write package.json and package-lock.json, and return the path of the lock file."""
    manifest = {"name": "shop", "version": "1.0.0", **manifest_fields}
    (folder / "package.json").write_text(json.dumps(manifest))
    file = folder / "package-lock.json"
    file.write_text(
        json.dumps(
            {
                **manifest,
                "lockfileVersion": 3,
                "requires": True,
                "packages": {"": manifest, **packages},
            }
        )
    )
    return file


def write_ms_project(
    folder: Path, integrity: str = SHA512, *, has_resolved_url: bool = True
) -> None:
    """Write a project whose only dependency is the npm package `ms`."""
    ms = {"version": "2.1.3", "integrity": integrity}
    if has_resolved_url:  # npm omits the URL if omit-lockfile-registry-resolved is set.
        registry = subprocess.run(
            ["npm", "config", "get", "registry"], capture_output=True, text=True, check=True
        ).stdout.strip()
        ms["resolved"] = f"{registry.rstrip('/')}/ms/-/ms-2.1.3.tgz"
    write_lock_file(folder, {"node_modules/ms": ms}, dependencies={"ms": "2.1.3"})
