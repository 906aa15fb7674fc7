"""Give Bash to the `#!/bin/sh` hooks of Habitat plans that use its syntax.

In Habitat's studio and on Red Hat systems, /bin/sh accepts that syntax. On Debian and Ubuntu it
does not, so the same package would start on some hosts and fail on others. hook_commands.py has
the other changes to these hooks.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from builder.build_state import Session
from builder.steps.hook_commands import replace_hab_commands, replace_owner
from steadlib.files import translate_os_errors
from steadlib.linux.account import HABITAT_USER

SH_LINE: Final = re.compile(rb"\A#! ?/bin/sh(?=\s)")
BASH_SYNTAX: Final = re.compile(
    rb"(?m)^[ \t]*(?:(?:source|function|pushd|declare) |(?:(?:el)?if |while )?\[\[ |set .*pipefail)"
    rb"|^[^#\n]*(?:\[ [^]\n]* == | &> ?/|<<<)"
)


def choose_shell(hook: bytes) -> bytes:
    return SH_LINE.sub(b"#!/bin/bash", hook) if BASH_SYNTAX.search(hook) else hook


def adapt_hooks(session: Session, tree: Path) -> None:
    """Rewrite the hooks in a package's tree that expect Habitat's shell, program or user."""
    resolved, service = session.dependencies, session.plan.service
    names = [name for name, package in resolved.aliases.items() if package in resolved.run]
    names += [str(package.ident.family) for package in resolved.run_closure]
    with translate_os_errors(tree):
        for path in sorted(tree.glob("hooks/*")):
            if not path.is_file() or path.is_symlink() or path.parent.is_symlink():
                continue
            original = path.read_bytes()
            hook = choose_shell(original)
            if hook != original:
                session.reporter.note(
                    f"hooks/{path.name} uses Bash syntax, so it will run with /bin/bash"
                )
            hook = replace_hab_commands(hook, names, str(session.ident.family))
            # The install hooks run as root, also for an isolated service.
            if service and service.user == HABITAT_USER and "install" not in path.name:
                hook = replace_owner(hook)
            if hook != original:
                mode = path.stat().st_mode
                path.unlink()
                path.write_bytes(hook)
                path.chmod(mode)
