"""Read and write transfer files, which carry packages into air-gapped networks.

A transfer file bundles packages, keys and signed channel states. Its first line is a signed
manifest (a DSSE envelope) that lists the files, and their contents follow in the same order.

A file is accepted only if its checksum matches the manifest and its name matches ALLOWED_NAME,
which confines it to known directories. copying.py decides what to transfer.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Sequence
from pathlib import Path
from typing import BinaryIO, Final

from msgspec import Struct

from depot.client.responses import Notice
from depot.client.responses import notice as parse_notice
from hart.evidence.envelope import Trust, compact, seal, unseal
from hart.ident import Ident
from hart.keys.format import KeyName, SecretSigningKey
from steadlib.errors import FormatError, TrustError
from steadlib.fields import shallow_dict
from steadlib.files import make_dirs, translate_os_errors
from steadlib.limits import COPY_CHUNK_SIZE, MIB

PAYLOAD_TYPE: Final = "application/vnd.stead.transfer+json"
MANIFEST_MAX: Final = 64 * MIB
# Matches names such as keys/acme-20240101000000.pub and artifacts/stead/NAME.hart.
ALLOWED_NAME: Final = re.compile(
    r"(?:artifacts(?:/stead)?|keys|states)/[A-Za-z0-9_][A-Za-z0-9_.+~-]*"
)


class Transfer(Struct, frozen=True, kw_only=True):
    """A set of releases for one target that are to be copied into a channel.

    `signer` is None until the transfer has been signed. `private` lists the packages that are not
    public.
    """

    releases: Sequence[Ident]
    channel: str
    target: str
    signer: KeyName | None = None
    notices: Sequence[Notice] = ()
    private: Sequence[Ident] = ()


def write(directory: Path, transfer: Transfer, out: BinaryIO, key: SecretSigningKey) -> int:
    """Pack a directory into a transfer file and return the number of files in it."""
    names = sorted(
        str(path.relative_to(directory)) for path in directory.rglob("*") if path.is_file()
    )
    assert all(map(ALLOWED_NAME.fullmatch, names)), names
    files = [
        {
            "name": name,
            "size": (directory / name).stat().st_size,
            "blake2b": _checksum(directory / name),
        }
        for name in names
    ]
    manifest = {
        "releases": [str(ident) for ident in transfer.releases],
        "channel": transfer.channel,
        "target": transfer.target,
        "notices": [shallow_dict(entry) for entry in transfer.notices],
        "private": [str(ident) for ident in transfer.private],
        "files": files,
    }
    signed_manifest = seal(PAYLOAD_TYPE, compact(manifest), key)
    out.write(signed_manifest)
    for name in names:
        with translate_os_errors(directory / name), (directory / name).open("rb") as file:
            while block := file.read(COPY_CHUNK_SIZE):
                out.write(block)
    return len(names)


def read(source: BinaryIO, directory: Path, trust: Trust, *, thing: str) -> Transfer:
    """Verify a transfer file and unpack it into a directory.

    `trust` returns the public key with a given name, and `thing` names the file in error messages.
    Raise TrustError if verification fails, and FormatError if the file is malformed. If the signing
    key is unknown, the error raised by `trust` propagates.
    """
    any_origin = None  # The manifest may be signed with a trusted key of any origin.
    verified = unseal(source.readline(MANIFEST_MAX), PAYLOAD_TYPE, any_origin, trust, thing=thing)
    if verified is None:
        raise FormatError(
            thing,
            "is not a signed transfer file",
            next="to create a transfer file: stead depot copy URL FILE",
        )
    signer, payload = verified
    transfer, files = _parse_manifest(payload, signer, thing)
    for name, size, checksum in files:
        if not ALLOWED_NAME.fullmatch(name) or size < 0:
            raise TrustError(
                thing, f"contains an invalid entry: {name[:99]!r}", next="do not use this file"
            )
        path = directory / name
        make_dirs(path.parent, mode=0o700)
        with translate_os_errors(path), path.open("xb") as out:
            if _copy_with_checksum(source, out, size) != checksum:
                raise TrustError(
                    thing, f"{name} is damaged or incomplete", next="copy the file again"
                )
    if source.read(1):
        raise TrustError(
            thing, "contains data that is not listed in its manifest", next="do not use this file"
        )
    return transfer


def _parse_manifest(
    payload: bytes, signer: KeyName, subject: str
) -> tuple[Transfer, list[tuple[str, int, str]]]:
    """Return the transfer that a manifest describes, and each file's name, size and checksum."""
    try:
        manifest = json.loads(payload)
        files = [
            (str(entry["name"]), int(entry["size"]), str(entry["blake2b"]))
            for entry in manifest["files"]
        ]
        transfer = Transfer(
            releases=[Ident.parse(text) for text in manifest["releases"]],
            channel=str(manifest["channel"]),
            target=str(manifest["target"]),
            signer=signer,
            # Files written by the first release of Stead have no notices.
            notices=tuple(parse_notice(entry, subject) for entry in manifest.get("notices", ())),
            private=tuple(Ident.parse(text) for text in manifest.get("private", ())),
        )
    except (ValueError, KeyError, TypeError, FormatError) as error:
        raise FormatError(subject, f"has an invalid manifest: {error}") from error
    return transfer, files


def _copy_with_checksum(source: BinaryIO, out: BinaryIO, size: int) -> str:
    """Copy `size` bytes and return their checksum, or "" if the source ends too early."""
    digest = hashlib.blake2b(digest_size=32)
    while size and (block := source.read(min(size, COPY_CHUNK_SIZE))):
        digest.update(block)
        out.write(block)
        size -= len(block)
    return "" if size else digest.hexdigest()


def _checksum(path: Path) -> str:
    with translate_os_errors(path), path.open("rb") as file:
        return hashlib.file_digest(file, lambda: hashlib.blake2b(digest_size=32)).hexdigest()
