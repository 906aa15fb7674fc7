"""Read files that are named on the command line.

Such a file may be a pipe, as with `<(command)`. Other files must not be pipes (see
steadlib/files.py).
"""

from __future__ import annotations

from pathlib import Path

from steadlib.cli.console import standard_input
from steadlib.errors import LimitError
from steadlib.files import translate_os_errors
from steadlib.limits import HOST_FILE_MAX
from steadlib.text import decode_text, normalize_newlines


def read_argument_bytes(source: Path | str, *, limit: int) -> bytes:
    """Read a file, or standard input if `source` is `-`.

    Return up to `limit + 1` bytes, so that the caller can detect an oversized file. Raise
    StorageError if the file cannot be read.
    """
    if source == "-":
        return standard_input().read(limit + 1)
    with translate_os_errors(Path(source)), Path(source).open("rb") as file:
        return file.read(limit + 1)


def read_argument_text(source: Path | str, *, limit: int) -> str:
    """Read a file or standard input as UTF-8 text.

    Raise LimitError if it exceeds `limit` bytes, and FormatError if it cannot be decoded.
    """
    subject = "standard input" if source == "-" else str(source)
    data = read_argument_bytes(source, limit=limit)
    if len(data) > limit:
        raise LimitError(subject, f"is larger than {limit} bytes")
    return normalize_newlines(decode_text(data, subject=subject, file=str(source)))


def read_host_file(file: str) -> bytes:
    return read_argument_bytes(file, limit=HOST_FILE_MAX)
