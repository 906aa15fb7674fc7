"""Find the variables, such as JAVA_HOME, that conda's activation scripts would set.

The scripts are read and never run. Only assignments of a path in the environment are recognized.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

# Matches `export GOROOT="${CONDA_PREFIX}/go"` after its quotes and braces have been removed.
ASSIGNMENT: Final = re.compile(r"(?m)^\s*export\s+([A-Z][A-Z0-9_]*)=\$CONDA_PREFIX([\w./+-]*)\s*$")
# Stead sets the search paths itself. The other variables name directories that programs write to,
# which cannot be in a package.
IGNORED: Final = re.compile(
    r"CONDA_\w*|PATH|LD_LIBRARY_PATH|PKG_CONFIG_PATH|CARGO_HOME|RUSTUP_HOME|GEM_HOME|GOBIN|GOPATH"
)


def iter_path_variables(script: str, prefix: str) -> Iterator[tuple[str, str]]:
    """Yield each variable of a script with its path, which is relative to the environment."""
    text = re.sub(r"[\"'{}]", "", script.replace(prefix, "$CONDA_PREFIX"))
    for name, path in ASSIGNMENT.findall(text):
        if not IGNORED.fullmatch(name):
            yield name, path.strip("/")
