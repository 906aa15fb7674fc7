"""The file in which the depot's host keeps the token for downloads, with the depot's URL."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from depot.address import parse_server
from hart.root import Root
from steadlib.files import write_atomic

TOKEN_FILE: Final = "depot-token"  # noqa: S105  This is the file's name.


def locate_token(root: Root) -> Path:
    return root.sup / TOKEN_FILE


def store_token(root: Root, url: str, token: str) -> None:
    write_atomic(locate_token(root), f"{url} {token}".encode(), mode=0o600)


def parse_token(text: bytes, url: str) -> str:
    """Return the token if it is for this depot, and otherwise "". No other depot may receive it."""
    own_url, _, token = text.decode(errors="replace").partition(" ")
    return token if parse_server(own_url) == parse_server(url) else ""
