"""Rewrite the commands in a plan.sh's hooks that would work only on a Habitat host.

Such a host has the program `hab`, and runs every service as the user `hab`. A Stead host may have
neither, and an isolated service has a user of its own.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

_IDENT: Final = rb"""["']?(?P<ident>[\w.+-]+(?:/[\w.+-]+)+)["']?"""
PATH_COMMAND: Final = re.compile(rb"(?:\$\(|`) *hab pkg path +" + _IDENT + rb" *[)`]")
EXEC_COMMAND: Final = re.compile(rb"(?<![\w/-])hab pkg exec +" + _IDENT + rb" +(?:-- +)?")
BINLINK_COMMAND: Final = re.compile(rb"(?<![\w/-])hab pkg binlink +(?:-f +|--force +)?" + _IDENT)
OWNER: Final = re.compile(rb"(\bchown +(?:-\S+ +)*)hab(?:[:.]hab)?(?= )")


def replace_hab_commands(hook: bytes, dependencies: Collection[str], own_name: str) -> bytes:
    """Replace `hab pkg` for the package itself and its dependencies, all of which are on PATH."""

    def is_known(match: re.Match[bytes]) -> bool:
        return match["ident"].decode() in (*dependencies, own_name)

    def replace_path(match: re.Match[bytes]) -> bytes:
        if match["ident"].decode() == own_name:
            return b"{{pkg.path}}"
        return b'{{pkgPathFor "%s"}}' % match["ident"] if is_known(match) else match[0]

    hook = PATH_COMMAND.sub(replace_path, hook)
    hook = EXEC_COMMAND.sub(lambda match: b"" if is_known(match) else match[0], hook)
    return BINLINK_COMMAND.sub(lambda match: b"true" if is_known(match) else match[0], hook)


def replace_owner(hook: bytes) -> bytes:
    """Make `chown hab:hab` name the user that actually runs the service."""
    return OWNER.sub(rb"\1{{pkg.svc_user}}:{{pkg.svc_group}}", hook)
