"""DESCRIBE ME."""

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


def lock_file(folder: Path, packages: dict[str, dict[str, object]], **own: object) -> Path:
    """A lock file and its package.json."""
    top = {"name": "shop", "version": "1.0.0", **own}
    (folder / "package.json").write_text(json.dumps(top))
    file = folder / "package-lock.json"
    file.write_text(
        json.dumps(
            {**top, "lockfileVersion": 3, "requires": True, "packages": {"": top, **packages}}
        )
    )
    return file


def with_ms(folder: Path, integrity: str = SHA512, *, address: bool = True) -> None:
    ms = {"version": "2.1.3", "integrity": integrity}
    if address:  # npm leaves it out with omit-lockfile-registry-resolved
        registry = subprocess.run(
            ["npm", "config", "get", "registry"], capture_output=True, text=True, check=True
        ).stdout.strip()
        ms["resolved"] = f"{registry.rstrip('/')}/ms/-/ms-2.1.3.tgz"
    lock_file(folder, {"node_modules/ms": ms}, dependencies={"ms": "2.1.3"})
