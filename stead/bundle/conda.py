"""Unpack conda-forge packages for the host bundle, which must work at any path."""

from __future__ import annotations

import json
import os
import re
import sys
import zipfile
from pathlib import Path
from typing import IO, Final, cast

from hart.archive.entry_reader import read_tar_stream
from hart.archive.tree_writer import write_entries

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

# Packages contain the path at which they were built. That path is replaced with one that only root
# can write to on any host, because OpenSSL reads its configuration and its modules from there.
PREFIX: Final = "/usr"
CERTIFICATES_FILE: Final = "/etc/ssl/certs/ca-certificates.crt"
SPECIAL_PATHS: Final = {"/ssl/cert.pem": CERTIFICATES_FILE, "/ssl/certs": "/etc/ssl/certs"}


def unpack_package(package: Path, name: str, destination: Path) -> None:
    """Add a package's files to a directory, with its licenses in share/licenses."""
    with zipfile.ZipFile(package) as archive:
        for member in archive.namelist():
            if member.endswith(".tar.zst"):
                with archive.open(member) as compressed, zstd.ZstdFile(compressed) as stream:
                    entries = read_tar_stream(cast("IO[bytes]", stream), thing=name)
                    write_entries(entries, destination, thing=name)
    for record in json.loads((destination / "info/paths.json").read_bytes())["paths"]:
        if placeholder := record.get("prefix_placeholder"):
            path = destination / record["_path"]
            is_binary = record["file_mode"] == "binary"
            path.write_bytes(replace_prefix(path.read_bytes(), placeholder, is_binary=is_binary))
    if (licenses := destination / "info/licenses").is_dir():
        os.renames(licenses, destination / "share/licenses" / Path(name).name.rsplit("-", 2)[0])


def replace_prefix(data: bytes, placeholder: str, *, is_binary: bool) -> bytes:
    """Replace a package's build path. In a binary, each C string keeps its place and its size."""

    def replace(text: bytes) -> bytes:
        for suffix, path in (*SPECIAL_PATHS.items(), ("", PREFIX)):
            text = text.replace(f"{placeholder}{suffix}".encode(), path.encode())
        return text

    if not is_binary:
        return replace(data)
    c_string = re.escape(placeholder.encode()) + rb"[^\0]*"
    return re.sub(c_string, lambda match: replace(match[0]).ljust(len(match[0]), b"\0"), data)
