"""Give Bash to the `#!/bin/sh` hooks of Habitat plans that use its syntax.

In Habitat's studio and on Red Hat systems, /bin/sh accepts that syntax. On Debian and Ubuntu it
does not, so the same package would start on some hosts and fail on others. hook_commands.py has
the other changes to these hooks.
"""

from __future__ import annotations

import re
import shutil
from pathlib import Path
from typing import Final

from builder.build_state import Session
from builder.conda.habitat_layout import SCRIPTS_DIR
from builder.steps.hook_commands import (
    CHPST_COMMAND,
    HAB_OR_CURRENT_ACCOUNT,
    NGINX_USER,
    SERVICE_ACCOUNT,
    replace_hab_commands,
    replace_owner,
    replace_service_path,
)
from steadlib.files import translate_os_errors
from steadlib.linux.account import HABITAT_USER

CHPST_NAME: Final = ".chpst"
SH_LINE: Final = re.compile(rb"\A#! ?/bin/sh(?=\s)")
BASH_SYNTAX: Final = re.compile(
    rb"(?m)^[ \t]*(?:(?:source|function|pushd|declare) |(?:(?:el)?if |while )?\[\[ |set .*pipefail)"
    rb"|^[^#\n]*(?:\[ [^]\n]* == | &> ?/|<<<)"
)


def choose_shell(hook: bytes) -> bytes:
    return SH_LINE.sub(b"#!/bin/bash", hook) if BASH_SYNTAX.search(hook) else hook


def adapt_hooks(session: Session, tree: Path) -> None:
    """Rewrite the hooks and templates that expect Habitat's shell, program, user or paths."""
    resolved, service = session.dependencies, session.plan.service
    names = [name for name, package in resolved.aliases.items() if package in resolved.run]
    names += [str(package.ident.family) for package in resolved.run_closure]
    has_chpst = any(
        (directory / "bin/chpst").exists()
        for directory in (tree, *(package.path for package in resolved.run_closure))
    )
    with translate_os_errors(tree):
        for path in _list_files(tree / "hooks"):
            original = path.read_bytes()
            hook = choose_shell(original)
            if hook != original:
                session.reporter.note(
                    f"hooks/{path.name} uses Bash syntax, so it will run with /bin/bash"
                )
            hook = replace_hab_commands(hook, names, str(session.ident.family))
            # The install hooks run as root, also for an isolated service.
            is_hab = service and service.user == HABITAT_USER and "install" not in path.name
            hook = replace_owner(hook, SERVICE_ACCOUNT if is_hab else HAB_OR_CURRENT_ACCOUNT)
            if not has_chpst and CHPST_COMMAND.search(hook):
                hook = CHPST_COMMAND.sub(b"{{pkg.path}}/" + CHPST_NAME.encode(), hook)
                _add_chpst(tree / CHPST_NAME)
            _rewrite(path, replace_service_path(hook, session.ident.name))
        for path in _list_files(tree / "config"):
            _rewrite(path, replace_service_path(path.read_bytes(), session.ident.name))
        if "core/nginx" in resolved.aliases:  # Its replacement chooses hab if the host has it.
            for path in _list_files(tree / "config"):
                if path.suffix == ".conf":
                    _rewrite(path, NGINX_USER.sub(b"", path.read_bytes()))


def _list_files(directory: Path) -> list[Path]:
    paths = [] if directory.is_symlink() else sorted(directory.glob("*"))
    return [path for path in paths if path.is_file() and not path.is_symlink()]


def _add_chpst(path: Path) -> None:
    path.unlink(missing_ok=True)  # The plan could have left a link there.
    shutil.copyfile(SCRIPTS_DIR / "chpst.sh", path)
    path.chmod(0o755)


def _rewrite(path: Path, content: bytes) -> None:
    if content != path.read_bytes():
        mode = path.stat().st_mode
        path.unlink()
        path.write_bytes(content)
        path.chmod(mode)
