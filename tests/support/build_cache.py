"""A cache of expensive test builds, shared by all suites, workers and checkouts of one user.

An entry is named by the hash of its inputs, and is renamed into place when it is complete. Tests
must not modify an entry.
"""

import fcntl
import hashlib
import json
import os
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from supervisor.base import clock

ROOT = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "stead-tests")
UNUSED_S_MAX = 3 * 24 * 3600  # Each edit of the source leaves an obsolete release behind.
PARTIAL = "partial-"
# While other tests run, a release takes half an hour to build, and may wait for two others.
BUILD_S_MAX = 2 * 3600


def build_once(
    kind: str, describe_inputs: Callable[[], Sequence[str]], build: Callable[[Path], object]
) -> Path:
    """Return the directory that `build` filled for these inputs, calling it if there is none.

    Only one build of each kind runs at a time.
    """
    inputs = describe_inputs()
    entries = ROOT / kind
    entry = entries / hashlib.sha256(json.dumps(list(inputs)).encode()).hexdigest()[:24]
    if not entry.exists():
        entries.mkdir(parents=True, exist_ok=True)
        with suspend_test_timeout(), (ROOT / f"{kind}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not entry.exists():
                prune(entries)
                partial = Path(tempfile.mkdtemp(prefix=PARTIAL, dir=entries))
                build(partial)
                assert describe_inputs() == inputs, "The inputs changed during the build."
                os.sync()
                partial.rename(entry)
    os.utime(entry)
    return entry


@contextmanager
def suspend_test_timeout() -> Iterator[None]:
    """Replace the test's remaining time with BUILD_S_MAX, and restore it afterwards.

    A build would otherwise use up the time of whichever test first needs it. pytest-timeout keeps
    the remaining time in the process's interval timer.
    """
    time_left_s, _ = signal.getitimer(signal.ITIMER_REAL)
    if time_left_s:
        signal.setitimer(signal.ITIMER_REAL, BUILD_S_MAX)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, time_left_s)


def prune(entries: Path) -> None:
    """Delete unused entries and the remains of interrupted builds."""
    for entry in list(entries.iterdir()):
        if clock.wall() - entry.stat().st_mtime > UNUSED_S_MAX:
            entry.rename(entries / f"{PARTIAL}{entry.name}")
    # An interrupted build of a Debian system may have left /dev or /proc mounted.
    subprocess.run(["rm", "-rf", "--one-file-system", *entries.glob(f"{PARTIAL}*")], check=False)


def hash_files(root: Path, *names: str) -> str:
    """Hash the names, executable bits and contents of the named files and directory trees."""
    digest = hashlib.sha256()
    for name in names:
        assert (root / name).exists(), name
        tree = os.walk(root / name, followlinks=True)
        paths = sorted(Path(directory, file) for directory, _, files in tree for file in files)
        for path in (root / name, *paths):
            if path.is_file() and "__pycache__" not in path.parts:
                content = path.read_bytes()
                header = (str(path.relative_to(root)), path.stat().st_mode & 0o100, len(content))
                digest.update(repr(header).encode() + content)
    return digest.hexdigest()
