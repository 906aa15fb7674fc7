"""Give Bash to the `#!/bin/sh` hooks of Habitat plans that use its syntax.

In Habitat's studio and on Red Hat systems, /bin/sh accepts that syntax. On Debian and Ubuntu it
does not, so the same package would start on some hosts and fail on others.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import Final

from steadlib.files import translate_os_errors

SH_LINE: Final = re.compile(rb"\A#! ?/bin/sh(?=\s)")
BASH_SYNTAX: Final = re.compile(
    rb"(?m)^[ \t]*(?:(?:source|function|pushd|declare) |(?:(?:el)?if |while )?\[\[ |set .*pipefail)"
)


def choose_shell(hook: bytes) -> bytes:
    return SH_LINE.sub(b"#!/bin/bash", hook) if BASH_SYNTAX.search(hook) else hook


def correct_hook_shells(tree: Path, report: Callable[[str], None]) -> None:
    with translate_os_errors(tree):
        for path in sorted(tree.glob("hooks/*")):
            if path.is_file() and not path.is_symlink() and not path.parent.is_symlink():
                hook = path.read_bytes()
                if (corrected := choose_shell(hook)) != hook:
                    mode = path.stat().st_mode
                    path.unlink()
                    path.write_bytes(corrected)
                    path.chmod(mode)
                    report(f"hooks/{path.name} uses Bash syntax, so it will run with /bin/bash")
