"""Read and write the token file that makes a host report its ring's releases to one depot."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from hart.root import Root
from steadlib.files import write_atomic

FILE_NAME: Final = "report-token"  # It holds the depot's URL, a space and the token.


def read_report_token(root: Root, depot_url: str) -> str:
    """Return the token for this depot, or an empty string. No other depot may receive it."""
    with suppress(OSError, ValueError):
        url, token = (root.sup / FILE_NAME).read_text("utf-8-sig").split()
        if url.rstrip("/") == depot_url.rstrip("/"):
            return token
    return ""


def write_report_token(root: Root, depot_url: str, token: str) -> None:
    write_atomic(root.sup / FILE_NAME, f"{depot_url} {token}\n".encode(), mode=0o600)
