"""Read the variables and files that a plan names for its image's build arguments and secrets."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from steadlib.errors import LimitError
from steadlib.files import translate_os_errors

SECRET_MAX: Final = 500 * 1024  # BuildKit accepts no larger secret.


def is_file_source(source: str) -> bool:
    return "/" in source


def locate_files(sources: Iterable[str], application: Path) -> dict[str, Path]:
    """Return the real path of each source that names a file."""
    return {
        source: Path(os.path.realpath(application / os.path.expanduser(source)))  # noqa: PTH111
        for source in filter(is_file_source, sources)
    }


def read_values(
    sources: list[str], application: Path, environ: Mapping[str, str]
) -> dict[str, bytes]:
    """Return the content of each variable or file, omitting those that do not exist."""
    values = {source: os.fsencode(environ[source]) for source in sources if source in environ}
    for source, path in locate_files(sources, application).items():
        with translate_os_errors(path):
            if not path.is_file():
                continue
            if path.stat().st_size > SECRET_MAX:
                raise LimitError(f"build secret {source}", f"is larger than {SECRET_MAX} bytes")
            values[source] = path.read_bytes()
    return values
