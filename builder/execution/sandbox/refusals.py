"""Infer what the sandbox denied to a step from the step's output and the plan's text."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import PurePath
from typing import Final, NamedTuple

from builder.execution.sandbox.view import Access, Mount, find_mount, is_mask

# Matches an absolute path in a message, up to the next space, quote or punctuation mark.
ABSOLUTE_PATH: Final = re.compile(r"(?<![\w./~$})*-])/[^\s:'\"`\u2018\u2019\u201c\u201d,;)(<>]+")
# Matches a pair of quotes, and the start of a path that continues the word: "$dir"/etc.
QUOTED_TEXT: Final = re.compile(r"""("[^"]*"|'[^']*'|`[^`]*`)(/?)""")
READ_ONLY_ERRORS: Final = ("Read-only file system", "EROFS", "read-only file system")
MISSING_FILE_ERRORS: Final = (
    "No such file or directory",
    "ENOENT",
    "no such file or directory",
    "not found",
    "Permission denied",
    "annot connect",  # Matches both "Cannot" and "cannot".
)
PERMISSION_ERRORS: Final = ("Operation not permitted", "operation not permitted", "EPERM")
CONNECTION_ERROR: Final = re.compile(
    r"(?i)connection ?refused|ECONNREFUSED|could ?n[o']t connect|failed to connect"
)
# Directories that exist on every host.
STANDARD_DIRECTORIES: Final = (
    "/",
    "/dev",
    "/etc",
    "/home",
    "/media",
    "/mnt",
    "/opt",
    "/root",
    "/run",
    "/srv",
    "/var",
)
# Every sandbox has these devices, although they are not among its mounts.
SANDBOX_DEVICE: Final = re.compile(
    r"/dev/(?:std(?:in|out|err)|fd(?:/\d+)?|null|zero|full|u?random|tty|shm)"
)
# Captures the path in a shell test such as `[ -f /etc/app.conf ]` or `test -d /opt/sdk`.
FILE_TEST: Final = re.compile(
    r"""(?:\[\[?|\btest|&&|\|\||!)\s+-[a-hkprsuwxLOGNS]\s+["']?(/[^\s"';\])$`]+)"""
)


class Refusal(NamedTuple):
    """An operation that the sandbox denied, with the host path if it involved a file."""

    cause: str
    host_path: str = ""


def find_refusal(
    lines: Sequence[str], mounts: Iterable[Mount], exists_on_host: Callable[[str], bool]
) -> Refusal | None:
    """Return the last denied operation in a step's output, or None.

    `exists_on_host` returns whether a path exists on the host, or a pattern has a match there.
    """
    mounts = tuple(mounts)
    for line in reversed(lines):
        if "No space left on device" in line:
            return Refusal("filled the disk")
        if "fork" in line and "Resource temporarily unavailable" in line:
            return Refusal("exceeded the process limit (pids in [build.limits])")
        if any(phrase in line for phrase in READ_ONLY_ERRORS):
            for path in extract_paths(line):
                cause = f"tried to write to {path}, which is outside the build directories"
                return Refusal(cause, path)
        if any(phrase in line for phrase in MISSING_FILE_ERRORS):
            for path in extract_paths(line):
                if is_hidden(path, mounts, exists_on_host):
                    return Refusal(
                        f"tried to read {path}, which is not visible in the sandbox", path
                    )
    return None


def find_hidden_path(
    text: str, mounts: Iterable[Mount], exists_on_host: Callable[[str], bool]
) -> str:
    """Return the first host path in a plan's text that the sandbox hides, or "".

    The plan is searched because programs do not always report which file they could not find.
    """
    mounts = tuple(mounts)
    candidates = (path for path in iter_plan_paths(text) if path not in STANDARD_DIRECTORIES)
    return next((path for path in candidates if is_hidden(path, mounts, exists_on_host)), "")


def iter_plan_paths(text: str) -> Iterator[str]:
    """Yield the absolute paths in shell code, without those in comments."""
    for line in text.splitlines():
        if not line.lstrip().startswith("#"):
            # Remove the slash after a closing quote, where no new path starts.
            yield from extract_paths(QUOTED_TEXT.sub(r"\1", line))


def find_tested_hidden_path(
    text: str, mounts: Iterable[Mount], exists_on_host: Callable[[str], bool]
) -> str:
    """Return the first hidden host path whose existence the plan tests, or "".

    Hiding such a path would silently change the result instead of failing the build.
    """
    return find_hidden_path("\n".join(FILE_TEST.findall(text)), mounts, exists_on_host)


def tried_local_service(lines: Sequence[str]) -> bool:
    """Return whether a step without network access failed to reach a local server.

    The kernel's counters miss this case because they only count packets bound for other hosts.
    """
    return any(CONNECTION_ERROR.search(line) for line in lines)


def is_hidden(pattern: str, mounts: Iterable[Mount], exists_on_host: Callable[[str], bool]) -> bool:
    """Return whether a path, which may have wildcards, exists on the host but not for the steps.

    This includes files in directories such as /tmp, which the sandbox replaces with its own.
    """
    path = strip_wildcards(pattern)
    if path == "/" or SANDBOX_DEVICE.fullmatch(path) or not exists_on_host(pattern):
        return False
    mount = find_mount(path, mounts)
    if mount is None or is_mask(mount):
        return True  # Nothing is mounted there, or only an empty placeholder.
    if mount.access is Access.LINK or mount.source == mount.target:
        return False  # The steps see the host's own file.
    # Another host directory is mounted there, so the steps see only what that directory contains.
    return not exists_on_host(mount.source + path.removeprefix(mount.target))


def extract_paths(line: str) -> Iterator[str]:
    """Yield the absolute paths in a line of output."""
    # This also handles URLs such as unix:///run/x.sock.
    return ("/" + match[0].strip("/").rstrip(".") for match in ABSOLUTE_PATH.finditer(line))


def strip_wildcards(path: str) -> str:
    """Truncate a path before the first component that contains a wildcard."""
    parts = PurePath(path).parts
    literal_count = next(
        (number for number, part in enumerate(parts) if set(part) & set("*?[")), len(parts)
    )
    return str(PurePath(*parts[:literal_count]))
