"""Install an artifact file whose signing key and dependencies are already on this host.

This works regardless of the configured depot and token. install.py handles all other cases.

The file may come from a directory that `stead pkg download` created. Such a directory has three
subdirectories: `artifacts` for the packages, `keys` for the public keys and their revocations, and
`channels` for the signed lists of the releases in each channel (channel states).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final

from depot.client.release_choice import InstallChoice, ReleaseSource
from hart.artifact import Verified, authorise_key, read_header, verify
from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.keys.cache import KeyCache, KeyName, PublicSigningKey
from hart.metafiles import Metadata
from hart.package import read_metadata
from steadlib.errors import FormatError, NotFoundError, TrustError
from steadlib.files import open_regular


@dataclass(frozen=True, slots=True, kw_only=True)
class InstallReport:
    """The result of an installation. `new` lists the newly installed packages in order."""

    package: InstalledPackage
    new: list[Ident]
    choice: InstallChoice


# The subdirectory for package files, both in the cache and in the output of `stead pkg download`.
ARTIFACTS_DIR: Final = "artifacts"


@dataclass(frozen=True, slots=True, kw_only=True)
class Candidate:
    """A verified artifact on disk."""

    path: Path
    metadata: Metadata


def install_local(
    tree: InstalledTree, keys: KeyCache, artifact: Path, *, target: str, warn: Callable[[str], None]
) -> InstallReport | None:
    """Install an artifact file, or return None if its key or a dependency is missing.

    Raise the same errors as `depot.client.install.install_file`.
    """
    download_dir = artifact.absolute().parent.parent  # The file is in DIR/artifacts.
    if (download_dir / "channels").is_dir():
        from depot.client.signed_channels.seen_states import ChannelStateStore

        # Remember the downloaded channel states, so that this host never accepts older ones.
        ChannelStateStore(tree.root.channels, keys).import_states(artifact)
    key_name = read_key_name(artifact)
    check_downloaded_revocations(artifact, key_name)
    try:
        key = keys.public(key_name)
    except NotFoundError:
        return None
    description = str(artifact)
    with open_regular(artifact) as stream:
        # With `whole=False`, the archive's blocks are verified later, as they are unpacked.
        verified = verify(stream, lambda _name: key, thing=description, whole=False)
        metadata = _read_checked_metadata(
            stream, verified, expected=None, target=target, description=description
        )
        choice = from_file(metadata.ident, artifact)
        if (installed := tree.find(metadata.ident)) is not None:
            return InstallReport(package=installed, new=[], choice=choice)
        # `tdeps` lists the direct and indirect dependencies.
        if not all(tree.find(dependency) for dependency in metadata.tdeps):
            return None
        package = tree.install_stream(
            stream,
            keys.public,
            thing=description,
            expect=choice.ident,
            report=warn,
            verified=verified,
        )
    return InstallReport(package=package, new=[choice.ident], choice=choice)


def from_file(ident: Ident, artifact: Path) -> InstallChoice:
    """Return the choice that records that a release is installed from the given file."""
    return InstallChoice(ident=ident, source=ReleaseSource.FILE, reason=f"from {artifact}")


def read_key_name(path: Path) -> KeyName:
    """Return the name of the signing key from an artifact's header.

    Raise NotFoundError if the file does not exist.
    """
    try:
        with open_regular(path) as stream:
            return read_header(stream, thing=str(path)).key
    except FileNotFoundError as error:
        raise NotFoundError(str(path), "no such file", next="check the path") from error


def check_downloaded_revocations(path: Path, key: KeyName) -> None:
    """Raise TrustError if the artifact's download directory marks its key as revoked.

    `stead pkg download` records the revocations that it knows of in `../keys`.
    """
    directory = path.absolute().parent
    downloaded_keys = KeyCache(directory.parent / "keys")
    try:
        downloaded_keys.demand_valid(key)  # This raises TrustError for a revoked key.
    except PermissionError:
        # Outside a download directory, an unreadable `keys` directory belongs to some other
        # program.
        if directory.name == ARTIFACTS_DIR:
            raise


def open_artifact(
    path: Path,
    expected: Ident | None,
    key: PublicSigningKey,
    target: str | None,
    *,
    whole: bool = True,
) -> Candidate:
    """Verify an artifact and read its metadata.

    Both steps use the same file descriptor, so the file cannot be replaced between them. If `whole`
    is false, the blocks of an archive in Stead's format are not verified until they are read.
    """
    with open_regular(path) as stream:
        description = str(path) if expected is None else f"package {expected}"
        verified = verify(stream, lambda _name: key, thing=description, whole=whole)
        return Candidate(
            path=path,
            metadata=_read_checked_metadata(stream, verified, expected, target, description),
        )


def _read_checked_metadata(
    stream: BinaryIO,
    verified: Verified,
    expected: Ident | None,
    target: str | None,
    description: str,
) -> Metadata:
    """Read and check the metadata of a verified artifact.

    The artifact must contain the expected package, belong to the signing key's origin and be built
    for `target`.
    """
    metadata = read_metadata(stream, thing=description, index=verified.index)
    if expected is not None and metadata.ident != expected:
        raise TrustError(
            description,
            f"the file contains a different package: {metadata.ident}",
            next="do not install the package; contact the depot operator",
            reason="other_package",
        )
    authorise_key(verified.header.key, metadata.ident)
    if target is not None and str(metadata.target) != target:
        raise FormatError(
            description,
            f"was built for {metadata.target}, but this host is {target}",
            next=(
                f"stead pkg install {metadata.ident.family}, or build it: "
                f"stead pkg build --target {target}"
            ),
        )
    return metadata
