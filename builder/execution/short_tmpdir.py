"""Give a command outside the sandbox a TMPDIR in which it can create Unix sockets.

A socket's path has at most 107 bytes, and a build directory can take most of them.
"""

import hashlib
import os
import stat
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

LENGTH_MAX: Final = 50  # Tools cope with this length, which is usual on macOS.
LINKS_PARENT: Final = Path("/tmp")  # noqa: S108  The user's own TMPDIR can be just as long.


def shorten_tmpdir(environ: Mapping[str, str]) -> Mapping[str, str]:
    """Return an environment whose TMPDIR is the same directory, by a short path if possible."""
    directory = Path(environ.get("TMPDIR", ""))
    if len(bytes(directory)) <= LENGTH_MAX or (link := _create_link(directory.parent)) is None:
        return environ
    return {**environ, "TMPDIR": str(link / directory.name)}


def _create_link(target: Path) -> Path | None:
    """Link to a directory. The link lasts as long as it, because a step may record its path."""
    links = LINKS_PARENT / f"stead-build-{os.geteuid()}"
    link = links / hashlib.sha256(bytes(target)).hexdigest()[:12]
    with suppress(OSError):
        links.mkdir(mode=0o711, exist_ok=True)
        status = links.lstat()
        is_protected = status.st_uid == os.geteuid() and not status.st_mode & 0o022
        if stat.S_ISDIR(status.st_mode) and is_protected:
            for other in links.iterdir():
                if not other.exists():  # Its build has finished.
                    other.unlink(missing_ok=True)
            with suppress(FileExistsError):
                link.symlink_to(target)
            return link
    return None
