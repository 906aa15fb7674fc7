"""Locate the attestations (SBOM, provenance and test results) of a package.

They are stored next to the package file, in the artifact cache if the package is installed, or in a
depot. The expected digests are always taken from the package itself, so that the attestations of
another package are never accepted in their place.

A package's attestations are kept together in one file, the bundle. `bundle.beside()` returns the
path of this file for a package file, and `bundle.of_artifact()` reads it. The Python API calls
attestations "evidence".
"""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

from depot.client.api import Depot
from hart.evidence import bundle
from hart.evidence.envelope import Digests
from hart.ident import Ident
from hart.installed.tree import InstalledPackage
from hart.package import read_artifact
from hart.root import Root
from steadlib.errors import NotFoundError

REBUILD_HINT: str = (
    "if an older version of Stead built the package, rebuild it with stead pkg build"
)


class UnverifiedAttestations(Struct, frozen=True, kw_only=True):
    """Unverified attestations, and the digests of the package that they must refer to."""

    ident: Ident
    target: str
    data: bytes
    digests: Digests
    location: str


def locate_for_file(artifact: Path, root: Root) -> UnverifiedAttestations:
    """Find the attestations of a package file, next to it or in the artifact cache."""
    metadata = read_artifact(artifact).metadata
    cached = root.artifacts / metadata.ident.archive_name(metadata.target)
    for path in (artifact, cached):
        if (data := bundle.of_artifact(path)) is not None:
            return UnverifiedAttestations(
                ident=metadata.ident,
                target=str(metadata.target),
                data=data,
                digests=bundle.digests_of(artifact),
                location=str(bundle.beside(path)),
            )
    missing = f"{bundle.beside(artifact).name} not found next to the package file"
    raise NotFoundError(
        f"attestations of {artifact}",
        missing,
        next=(
            f"read them from the depot: stead pkg attestations show {metadata.ident}; "
            f"{REBUILD_HINT}"
        ),
    )


def locate_for_installed(package: InstalledPackage, root: Root) -> UnverifiedAttestations | None:
    """Find the attestations of an installed package in the artifact cache, or return None."""
    path = root.artifacts / package.ident.archive_name(package.metadata.target)
    data = bundle.of_artifact(path)
    file_list = package.path / "FILES"  # The signed list of the package's files and checksums.
    if data is None or not file_list.is_file():
        return None
    target = str(package.metadata.target)
    return UnverifiedAttestations(
        ident=package.ident,
        target=target,
        data=data,
        digests=bundle.digests_of(file_list),
        location=str(bundle.beside(path)),
    )


async def locate_in_depot(
    depot: Depot, ident: Ident, *, channel: str, target: str
) -> UnverifiedAttestations | None:
    """Download the attestations of a package from a depot.

    A partial ident selects the newest release in the channel. Return None if the depot does not
    have the package.
    """
    record = await (
        depot.package(ident, target=target)
        if ident.is_full
        else depot.latest(ident, channel=channel, target=target)
    )
    if record is None:
        return None
    data = await depot.evidence(record.ident, target)
    if data is None:
        cause = f"not found in {depot.url}"
        raise NotFoundError(
            f"attestations of {record.ident}",
            cause,
            next=f"run stead pkg upload FILE on the host that built the package; {REBUILD_HINT}",
        )
    digests = {(bundle.BLAKE2B, record.checksum)}
    return UnverifiedAttestations(
        ident=record.ident, target=target, data=data, digests=digests, location=depot.url
    )
