"""Build small signed package files (artifacts) for depot tests in a few milliseconds."""

from __future__ import annotations

import hashlib
import io
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from hart import metafiles
from hart.archive.pack import pack_blocks
from hart.artifact import sign_blocks, sign_bytes
from hart.ident import Ident
from hart.keys.cache import SecretSigningKey, generate_signing_pair
from hart.metafiles import Metadata
from hart.target import Target
from tests.support.packages.uncompressed import pack_stored

RELEASE = "20260102030405"
KEY = generate_signing_pair("acme", RELEASE, seed=bytes(32))
# A second key of the origin acme, which the depot does not have unless a test uploads it.
SECOND_KEY = generate_signing_pair("acme", "20260102030406", seed=bytes([2]) * 32)
OTHER_ORIGIN_KEY = generate_signing_pair("evil", RELEASE, seed=bytes([1]) * 32)


@dataclass(frozen=True, slots=True)
class Artifact:
    ident: Ident
    target: Target
    data: bytes

    @property
    def checksum(self) -> str:
        return hashlib.blake2b(self.data, digest_size=32).hexdigest()


def ident(name: str = "web", version: str = "1.0", release: str = RELEASE) -> Ident:
    return Ident("acme", name, version, release)


def artifact(
    workspace: Path,
    package_ident: Ident | None = None,
    *,
    target: Target = Target.X86_64_LINUX,
    content: bytes = b"hello",
    key: SecretSigningKey = KEY,
    blocks: bool = False,
    **fields: Any,
) -> Artifact:
    """Build and sign a package that contains one file.

    `blocks` selects Stead's block format instead of Habitat's tar format. `fields` override fields
    of the package's Metadata.
    """
    package_ident = package_ident or ident()
    meta = replace(
        Metadata(ident=package_ident, target=target, manifest="# made for a test\n"), **fields
    )
    tree = (
        workspace
        / hashlib.sha256(repr((package_ident, target, content, fields)).encode()).hexdigest()[:16]
    )
    (tree / "bin").mkdir(parents=True, exist_ok=True)
    (tree / "bin" / "it").write_bytes(content)
    for name, text in metafiles.render(meta).items():
        (tree / name).write_bytes(text)
    if blocks:
        payload, signed = tree.with_suffix(".payload"), tree.with_suffix(".hart")
        with payload.open("wb") as sink:
            index, _ = pack_blocks(tree, package_ident, sink, mtime=1_700_000_000)
        sign_blocks(index, payload, signed, key)
        return Artifact(package_ident, target, signed.read_bytes())
    out = io.BytesIO()
    pack_stored(tree, package_ident, out, mtime=1_700_000_000)
    return Artifact(package_ident, target, sign_bytes(out.getvalue(), key))
