"""Build small test packages: a directory tree, its metafiles and the signed artifact.

Metafiles, such as IDENT and TDEPS, hold a package's metadata. An artifact is a `.hart` file.
"""

from __future__ import annotations

import io
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from hart import metafiles
from hart.archive import extract
from hart.archive.pack import pack_blocks
from hart.artifact import sign_blocks, sign_bytes
from hart.file_list import files_list
from hart.ident import Ident
from hart.keys.format import KeyName, PublicSigningKey, generate_signing_pair
from hart.metafiles import Metadata
from hart.target import host_target
from steadlib.errors import NotFoundError
from tests.support.temporary_files import make_world_accessible

RELEASE = "20260102030405"
NOBODY = 65534
KEY = generate_signing_pair("acme", RELEASE, seed=bytes(32))
EVIL_KEY = generate_signing_pair("evil", RELEASE, seed=bytes([1]) * 32)


def trust(key: KeyName) -> PublicSigningKey:
    """Return the public key of the origin `acme` or `evil`, as a key cache would."""
    for secret in (KEY, EVIL_KEY):
        if secret.key == key:
            return secret.public
    raise NotFoundError(f"key {key}", "is not here")


def ident(name: str = "web", version: str = "1.0", release: str = RELEASE) -> Ident:
    return Ident("acme", name, version, release)


def metadata(of: Ident, tdeps: Sequence[Ident] = (), **fields: object) -> Metadata:
    """Return package metadata. By default, the package is relocatable and targets this host."""
    meta = Metadata(
        ident=of, target=host_target(), deps=tuple(tdeps), tdeps=tuple(tdeps), relocatable=True
    )
    return replace(meta, **fields)  # type: ignore[arg-type]


def write_tree(
    tree: Path, files: Mapping[str, bytes | str], meta: Metadata, *, signed: bool = True
) -> None:
    """Write a package's metafiles and content into the directory `tree`.

    In `files`, a bytes value is file content and a string is a symlink target. Files in bin/ and
    hooks/ are executable. If `signed` is true, add a FILES checksum list signed with acme's key.
    """
    for name, content in {**metafiles.render(meta), **files}.items():
        path = tree / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if isinstance(content, str):
            path.symlink_to(content)
        else:
            path.write_bytes(content)
            path.chmod(0o755 if name.startswith(("bin/", "hooks/")) else 0o644)
    if signed:
        (tree / "FILES").write_bytes(sign_bytes(files_list(tree, meta.prefix), KEY))


def pack_payload(tree: Path, of: Ident, *, root: str | None = None) -> bytes:
    """Pack `tree` into an unsigned, xz-compressed tar archive."""
    out = io.BytesIO()
    extract.pack(tree, of, out, mtime=1_700_000_000, level=0, root=root)
    return out.getvalue()


def make_artifact(
    directory: Path,
    meta: Metadata,
    files: Mapping[str, bytes | str] | None = None,
    *,
    key: object = KEY,
    name: str = "",
) -> Path:
    """Write a signed artifact into `directory` and return its path."""
    tree = directory / f"tree-{meta.ident.name}-{meta.ident.version}-{meta.ident.release}"
    tree.mkdir(parents=True)
    write_tree(tree, {"bin/run": b"#!/bin/sh\nexit 0\n"} if files is None else files, meta)
    path = directory / (name or meta.ident.archive_name(meta.target))
    path.write_bytes(sign_bytes(pack_payload(tree, meta.ident), key))  # type: ignore[arg-type]
    return path


@contextmanager
def unprivileged(directory: Path) -> Iterator[None]:
    """Give `directory` to the user `nobody` and run the block as that user.

    Do nothing if the current user is not root.
    """
    if os.geteuid() != 0:
        yield
        return
    make_world_accessible(directory)
    for path in (directory, *directory.rglob("*")):
        os.chown(path, NOBODY, NOBODY, follow_symlinks=False)
    os.setegid(NOBODY)
    os.seteuid(NOBODY)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)


def list_entry_names(directory: Path) -> list[str]:
    """Return the sorted names of a directory's entries."""
    return sorted(path.name for path in directory.iterdir())


def build_block_package(directory: Path, release: Ident, files: dict[str, bytes | str]) -> bytes:
    """Write a package in Stead's format into `directory`, and return its content."""
    tree = directory / str(release)
    tree.mkdir(parents=True)
    write_tree(tree, files, metadata(release))
    blocks, out = directory / "blocks", directory / release.archive_name(metadata(release).target)
    with blocks.open("wb") as sink:
        index, _ = pack_blocks(tree, release, sink, mtime=1_700_000_000)
    sign_blocks(index, blocks, out, KEY)
    return out.read_bytes()
