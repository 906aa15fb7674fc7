"""Suggest installing a locally built package when its service cannot be loaded."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hart.ident import Ident
from hart.root import Root
from hart.target import host_target
from steadlib.errors import FormatError, SteadError


@contextmanager
def suggest_local_install(ident_text: str, root: Root) -> Iterator[None]:
    """Add an install hint to errors if the package is in ./results but is not installed."""
    try:
        yield
    except SteadError as error:
        file = find_newest_artifact(ident_text, Path("results"))
        if file is None or is_installed(ident_text, root):
            raise
        cause = f"was built locally but is not installed ({error})"
        install_command = f"stead pkg install {shlex.quote(str(file))}"
        raise type(error)(
            f"package {ident_text}",
            cause,
            next=install_command,
            error_code=error.error_code,
            **error.data,
        ) from error


def find_newest_artifact(ident_text: str, results: Path) -> Path | None:
    """Return the package's newest artifact in the `results` directory, or None."""
    try:
        ident = Ident.parse(ident_text)
    except FormatError:
        return None
    version = re.escape(ident.version) if ident.version else r"\d[^-]*"
    package = re.escape(f"{ident.origin}-{ident.name}")
    target = re.escape(host_target())
    # For example, `acme-web-1.2.0-20260131120000-x86_64-linux.hart`.
    name_pattern = re.compile(rf"{package}-{version}-(?P<release>\d{{14}})-{target}\.hart")
    paths_by_release = {
        match["release"]: path
        for path in results.glob("*.hart")
        if (match := name_pattern.fullmatch(path.name))
    }
    return paths_by_release[max(paths_by_release)] if paths_by_release else None


def is_installed(ident_text: str, root: Root) -> bool:
    from hart.installed.tree import InstalledTree

    return InstalledTree(root).find(Ident.parse(ident_text)) is not None
