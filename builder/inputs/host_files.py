"""Track the files that a build copies from the build machine into the package."""

from __future__ import annotations

import glob
import os
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final

from builder.execution.sandbox.view import SYSTEM_DIRS, is_under
from builder.inputs.core.description import hash_value
from builder.inputs.files import read_state
from steadlib.limits import PLAN_FILES_MAX

LINKER_CACHE: Final = "/etc/ld.so.cache"  # Installing or upgrading any library rewrites this file.
COPY_COMMAND: Final = re.compile(r"(?:^|[;&|({]|\bdo|\bthen)\s*(?:cp|install|rsync|tar|cat)\s")
# Captures an absolute path that starts a word, up to the first quote or variable.
ABSOLUTE_PATH: Final = re.compile(r"""\s["']?(/[\w.+*?/@-]+)(["']?[${])?""")


def hash_host_file(path: str) -> str:
    """Return the digest of a file, or "" if it does not exist."""
    state = read_state(Path(path), None, by_content=True)
    return state.digest if state else ""


def list_changed_files(digests: Mapping[str, str]) -> list[str]:
    return [path for path, digest in digests.items() if hash_host_file(path) != digest]


def find_copied_patterns(steps: str, *, is_sandboxed: bool) -> set[str]:
    """Return glob patterns for this machine's files that commands such as `cp` name and can see."""
    return {
        f"{path}*" if variable else path
        for line in steps.replace("\\\n", " ").splitlines()
        if COPY_COMMAND.search(line)
        for path, variable in ABSOLUTE_PATH.findall(line)
        if _is_visible(path, is_sandboxed=is_sandboxed)
    }


def _is_visible(path: str, *, is_sandboxed: bool) -> bool:
    if is_sandboxed:
        return is_under(path, (*SYSTEM_DIRS, "/etc", "/opt"))
    return not is_under(path, ("/dev", "/proc", "/sys"))


def stamp_files(pattern: str) -> str:
    """Return a digest of the sizes and times of the files at and below a glob pattern."""
    stamps = {}
    for path in islice(_expand(pattern), PLAN_FILES_MAX):
        with suppress(OSError):
            status = Path(path).stat()
            stamps[path] = (status.st_size, status.st_mtime_ns)
    return hash_value(stamps)


def _expand(pattern: str) -> Iterator[str]:
    for top in glob.iglob(pattern):  # noqa: PTH207  pathlib takes no absolute pattern
        yield top
        for directory, _, names in os.walk(top):
            yield from (f"{directory}/{name}" for name in names)
