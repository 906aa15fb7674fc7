"""Identify this build of Stead, and explain how to install its extras."""

from __future__ import annotations

import os
from base64 import urlsafe_b64decode
from contextlib import suppress
from functools import cache
from hashlib import sha256
from pathlib import Path
from typing import Final

from steadlib.version import VERSION

PACKAGE_DIRS: Final = ("hart", "builder", "depot", "supervisor", "stead", "steadlib")


def advise_extra(name: str) -> str:
    """Return the advice for an error caused by a missing `pyproject.toml` extra.

    The advice points to the documentation, because the command depends on the installer.
    """
    return f"install Stead with the `{name}` extra; see Extras in docs/reference/installation.md"


def describe_version() -> str:
    return f"stead {VERSION} (build {build()})"


@cache
def build() -> str:
    """Return a digest of Stead's files that distinguishes builds of the same version.

    The result does not depend on how Stead was installed. The bundle for hosts stores it.
    Otherwise, the file digests come from the wheel's RECORD file, or are computed without one.
    """
    root = Path(__file__).absolute().parents[1]
    with suppress(OSError):
        return (root / "stead-build").read_text().strip()
    digests = _read_record_digests(root / f"stead-{VERSION}.dist-info/RECORD")
    if not digests:
        for package in PACKAGE_DIRS:
            # Follow symlinks to reach the plans in builder/runtimes/included.
            for directory, children, names in os.walk(root / package, followlinks=True):
                children[:] = set(children) - {"__pycache__"}
                relative = os.path.relpath(directory, root)  # A Path for each file would be slow.
                for name in names:
                    with suppress(OSError), open(f"{directory}/{name}", "rb", buffering=0) as file:
                        digests[f"{relative}/{name}"] = sha256(file.read()).digest()
    manifest = b"".join(name.encode() + digest for name, digest in sorted(digests.items()))
    return sha256(manifest).hexdigest()[:7]


def _read_record_digests(record: Path) -> dict[str, bytes]:
    """Return the digests of Stead's files from a RECORD file.

    The result is empty if the RECORD file is missing or the files are installed elsewhere.
    """
    try:
        with open(record) as file:
            rows = [line.rsplit(",", 2) for line in file]
    except OSError:
        return {}
    # Each row is `path,sha256=DIGEST,size`, where the digest is base64 without its padding.
    entries = (
        (path, digest)
        for path, digest, _ in rows
        if path.partition("/")[0] in PACKAGE_DIRS and "__pycache__" not in path
    )
    return {
        path: urlsafe_b64decode(digest.removeprefix("sha256=") + "=") for path, digest in entries
    }
