"""Build the `pkg` template variable, which describes an installed package.

The supervisor adds `sys`, `cfg`, `svc` and `bind` in
`supervisor/model/template_rendering/core/context.py`. Install hooks receive only `pkg` and `cfg`.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from msgspec import Struct

from hart.ident import Ident
from hart.metafiles import Metadata


class PackageView(Struct, frozen=True, kw_only=True):
    """An installed package with its service directory, user and runtime environment."""

    metadata: Metadata
    path: Path
    svc_path: Path
    user: str
    group: str
    env: Mapping[str, str]


def build_ident_context(ident: Ident) -> dict[str, Any]:
    return {
        "origin": ident.origin,
        "name": ident.name,
        "version": ident.version,
        "release": ident.release,
    }


def build_pkg_context(package: PackageView) -> dict[str, Any]:
    """Return the value of the `pkg` template variable."""
    metadata = package.metadata
    svc = str(package.svc_path)
    return {
        "ident": str(metadata.ident),
        **build_ident_context(metadata.ident),
        # As in Habitat, this includes indirect dependencies.
        "deps": [build_ident_context(dep) for dep in metadata.tdeps or metadata.deps],
        "env": dict(package.env),
        "exposes": [str(port) for port in metadata.exposes],
        "exports": dict(metadata.exports),
        "path": str(package.path),
        "svc_path": svc,
        "svc_config_path": f"{svc}/config",
        "svc_config_install_path": f"{svc}/config_install",
        "svc_data_path": f"{svc}/data",
        "svc_files_path": f"{svc}/files",
        "svc_static_path": f"{svc}/static",
        "svc_var_path": f"{svc}/var",
        "svc_pid_file": f"{svc}/PID",
        "svc_run": f"{svc}/run",
        "svc_user": package.user,
        "svc_group": package.group,
    }
