"""Find the paths that a service has failed to write, and suggest the plan setting that allows them.

The kernel tells only the process itself about a refused write, so the paths are taken from the
error messages in its log. The result is shown as a hint, and nothing else depends on it.
"""

from __future__ import annotations

import posixpath
import re
from typing import Final

from hart.runtime.host_paths import find_path_problem, is_inside

MESSAGE: Final = "read-only file system"  # This is the text for EROFS in all common languages.
PATH: Final = r"/[^\s'\"\\:,()‘’]{1,200}"  # noqa: RUF001  GNU programs use these quotes.
# Python, Node.js and Ruby put the path after the message. Most other programs put it before.
PATH_AFTER: Final = re.compile(rf"(?:: |, \w+ | @ \w+ - )['\"]?({PATH})")
PATH_BEFORE: Final = re.compile(rf"(?<![\w.])({PATH})")
# A service should ask for its own entry in these directories, not for the whole directory.
SHARED_DIRECTORIES: Final = frozenset(
    {"/", "/etc", "/home", "/mnt", "/opt", "/run", "/srv", "/usr/local", "/var"}
    | {f"/var/{name}" for name in ("cache", "lib", "log", "run", "spool", "www")}
)


def find_refused_path(line: str) -> str | None:
    """Return the path in a log line that reports a write to a read-only file system."""
    message = re.search(MESSAGE, line, re.IGNORECASE)
    if message is None:
        return None
    if match := PATH_AFTER.match(line, message.end()):
        return posixpath.normpath(match[1])
    earlier_paths = PATH_BEFORE.findall(line, 0, message.start())
    return posixpath.normpath(earlier_paths[-1]) if earlier_paths else None


def suggest_setting(path: str, package_dir: str) -> str | None:
    """Return the line for a plan's [service] table that makes a path writable, if there is one."""
    parent, name = posixpath.split(path)
    if parent not in SHARED_DIRECTORIES and parent != package_dir:
        path = f"{parent}/"
    elif "." not in name[1:]:
        path = f"{path}/"
    if find_path_problem([path]):
        return None
    if is_inside(path, package_dir):
        relative_path = path.removeprefix(f"{package_dir}/")
        return f'data = ["{relative_path}"]' if relative_path else None
    return f'writable_paths = ["{path}"]'
