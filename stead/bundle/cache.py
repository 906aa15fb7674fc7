"""The cache of bundles and of the files from which they are built. It is safe to delete."""

from __future__ import annotations

import fcntl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from builder.execution.builddir import remove
from stead.bundle.parts import BASE, TITLES
from steadlib.cli.console import say
from steadlib.files import make_dirs, translate_os_errors


@contextmanager
def lock_cache(cache_dir: Path, name: str = BASE) -> Iterator[int]:
    """Wait for the lock of a part or of a shared resource, and yield the lock's descriptor."""
    make_dirs(cache_dir)
    path = cache_dir / ("lock" if name == BASE else f"{name}.lock")
    with translate_os_errors(cache_dir), path.open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if name in TITLES:
                say(f"waiting for another command that is building {TITLES[name]}")
            fcntl.flock(lock, fcntl.LOCK_EX)
        yield lock.fileno()


def mark_used(entry: Path, *, keep: int) -> None:
    """Create or touch the directory CACHE/KIND/NAME, and prune the oldest ones of its kind."""
    cache_dir = entry.parents[1]
    trash = entry.with_name("trash")  # Each kind may be on its own file system.
    with lock_cache(cache_dir, "prune"):
        make_dirs(entry)
        entry.touch()
        others = [path for path in entry.parent.iterdir() if path not in (entry, trash)]
        others.sort(key=lambda path: path.stat().st_mtime_ns, reverse=True)
        for path in others[keep - 1 :]:
            remove(trash)
            path.rename(trash)  # An interruption must not leave a partial entry behind.
        remove(trash)
