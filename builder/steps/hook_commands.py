"""Rewrite the commands in a plan.sh's hooks that would work only on a Habitat host.

Such a host has the programs `hab` and `chpst`, and the user and group `hab`. A Stead host may have
none of them, and an isolated service has a user of its own.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

_IDENT: Final = rb"""["']?(?P<ident>[\w.+-]+(?:/[\w.+-]+)+)["']?"""
PATH_COMMAND: Final = re.compile(rb"(?:\$\(|`) *hab pkg path +" + _IDENT + rb" *[)`]")
EXEC_COMMAND: Final = re.compile(rb"(?<![\w/-])hab pkg exec +" + _IDENT + rb" +(?:-- +)?")
BINLINK_COMMAND: Final = re.compile(rb"(?<![\w/-])hab pkg binlink +(?:-f +|--force +)?" + _IDENT)
CHPST_COMMAND: Final = re.compile(rb"(?<![\w/.-])chpst(?=[ \t]+[-\\])")
# The owner may be a template expression, as in {{pkg.svc_user}}:hab.
_ACCOUNT: Final = rb"(?P<account>[\w{}$.:-]+)"
OWNER: Final = re.compile(rb'(?P<before>\b(?P<command>chown|chgrp) +(?:-\S+ +)*"?)' + _ACCOUNT)
# These commands take accounts as options, possibly on continuation lines.
SWITCH_COMMAND: Final = re.compile(
    rb"\b(?:chpst|sudo|install)(?:(?:[ \t]|\\\n)+(?:-[uUogm] *[^\s\\]+|-\w+))+"
)
ACCOUNT_OPTION: Final = re.compile(rb'(?P<before>\s(?P<command>-[uUog]) *"?)' + _ACCOUNT)
SERVICE_ACCOUNT: Final = (b"{{pkg.svc_user}}", b"{{pkg.svc_group}}")
HAB_OR_CURRENT_ACCOUNT: Final = (
    b"$(id -un hab 2>/dev/null || id -un)",
    b"$(id -gn hab 2>/dev/null || id -gn)",
)
NGINX_USER: Final = re.compile(rb"(?m)^[ \t]*user[ \t]+hab(?:[ \t]+hab)?[ \t]*;")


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


def replace_owner(hook: bytes, account: tuple[bytes, bytes] = SERVICE_ACCOUNT) -> bytes:
    """Replace the user and the group `hab` with `account` in the commands that take them."""

    def replace_names(match: re.Match[bytes]) -> bytes:
        names = re.sub(rb"^(hab|root)\.hab$", rb"\1:hab", match["account"]).split(b":", 1)
        others = account[1:] if match["command"] in (b"chgrp", b"-g") else account
        for index, other in enumerate(others[: len(names)]):
            if names[index] == b"hab":
                names[index] = other
        return match["before"] + b":".join(names)

    hook = OWNER.sub(replace_names, hook)
    return SWITCH_COMMAND.sub(lambda match: ACCOUNT_OPTION.sub(replace_names, match[0]), hook)


def replace_service_path(template: bytes, package_name: str) -> bytes:
    """Replace /hab/svc/PACKAGE, because a service may have another name than its package."""
    names = rb"(?:\{\{ *pkg\.name *\}\}|%s)" % re.escape(package_name.encode())
    return re.sub(rb"(?<![\w./}])/hab/svc/%s(?![\w.{-])" % names, b"{{pkg.svc_path}}", template)
