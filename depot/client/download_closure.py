"""Download packages with their dependencies and signing keys, for offline hosts.

The directory has the same layout as that of `hab pkg download`:

    DIR/artifacts/   one .hart file per package
    DIR/keys/        public keys, for `stead origin key import`
    DIR/channels/    signed channel states, for `stead pkg install --offline`

Installed packages do not affect which releases are selected, and signed channels are verified just
as they are during an installation (see install.py). Files that already exist with the correct
checksum are not downloaded again.

Every artifact is verified with the key from this host's key cache, or with the depot's key if the
cache lacks it. A key in DIR is not trusted until it is imported.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from msgspec import Struct

from depot.client.api import Depot
from depot.client.artifacts import Artifacts, Noticed, build_not_in_channel_error
from depot.client.install import Resolved, Watch
from depot.client.local_install import Candidate
from depot.client.release_choice import InstallChoice, ReleaseSource
from depot.client.responses import RemotePackage
from depot.client.signed_channels.follower import ChannelTrust
from hart.evidence.envelope import Trust
from hart.ident import Ident
from hart.keys.cache import KeyCache, KeyName, PublicSigningKey
from hart.target import Target
from hart.toml import loads
from steadlib.errors import FormatError, NotFoundError, TrustError
from steadlib.text import decode_text


class PackageSelection(Struct, frozen=True, kw_only=True):
    """A set of packages to download from one channel for one target."""

    idents: tuple[Ident, ...]
    channel: str
    target: str


class CollectedKeys:
    """The key store in the download directory.

    This host's own key cache takes precedence, so that a depot cannot replace a known key.
    """

    def __init__(self, downloaded: KeyCache, trusted: KeyCache) -> None:
        self._downloaded = downloaded
        self._trusted = trusted
        self.path = downloaded.path

    def public(self, key: KeyName) -> PublicSigningKey:
        """Return a public key. Raise an error if it has been revoked."""
        self._downloaded.demand_valid(key)  # This raises TrustError for a revoked key.
        return self._resolve_key(key, self._trusted.public)

    def public_ever(self, key: KeyName) -> PublicSigningKey:
        """Return a public key, even if it has been revoked."""
        return self._resolve_key(key, self._trusted.public_ever)

    def _resolve_key(self, key: KeyName, get_trusted_key: Trust) -> PublicSigningKey:
        try:
            public_key = get_trusted_key(key)
        except NotFoundError:
            return self._downloaded.public_ever(key)
        self._downloaded.store(public_key)
        return public_key

    def store(self, key: PublicSigningKey) -> Path:
        return self._downloaded.store(key)

    def revoke(self, key: KeyName) -> None:
        self._downloaded.revoke(key)


async def download_with_dependencies(
    depot: Depot,
    selection: PackageSelection,
    into: Path,
    trusted_keys: KeyCache,
    *,
    on_event: Watch,
    fetch_keys: bool = False,
    skip_missing: bool = False,
    accepted_states_dir: Path | None = None,
    refused: dict[Ident, TrustError] | None = None,
) -> dict[Ident, Candidate]:
    """Download and verify packages and their dependencies, saving them in `into`.

    - `fetch_keys` allows missing keys to be downloaded. It is needed only if `into` contains this
      host's own key cache, because the keys stored there become trusted.
    - `skip_missing` skips packages that are not in the channel.
    - `accepted_states_dir` is the directory of signed states that this host has already accepted.
    - `refused`, if given, collects the TrustError of each package that hosts would refuse.
      Otherwise the error is raised.
    """
    downloaded_keys = KeyCache(into / "keys")
    keys = CollectedKeys(downloaded_keys, trusted_keys)
    is_separate_cache = downloaded_keys.path.resolve() != trusted_keys.path.resolve()
    may_fetch_keys = fetch_keys or is_separate_cache
    artifacts = Artifacts(
        depot,
        into / "artifacts",
        keys,
        selection.target,
        on_event,
        trust_depot_keys=may_fetch_keys,
        is_for_other_hosts=is_separate_cache,
    )
    trust_key = artifacts.trust_key if may_fetch_keys else None
    depot.trust = depot.trust or ChannelTrust(
        into / "channels", keys, trust_key=trust_key, extra_dir=accepted_states_dir, strict=True
    )
    candidates: dict[Ident, Candidate] = {}
    for ident in selection.idents:
        record = await _resolve_release(
            depot, ident, selection, on_event, skip_missing=skip_missing
        )
        if record is None:
            continue
        try:
            requested_artifact = await artifacts.obtain(record.ident, record)
            candidates |= await artifacts.obtain_closure(
                requested_artifact, is_present=candidates.__contains__
            )
        except TrustError as error:
            if refused is None:
                raise
            refused[record.ident] = error
    return candidates


async def _resolve_release(
    depot: Depot, ident: Ident, selection: PackageSelection, on_event: Watch, *, skip_missing: bool
) -> RemotePackage | None:
    """Look up and report the release to download. Return None for a skipped, missing package."""
    record = await depot.latest(
        ident,
        channel="unstable" if ident.is_full else selection.channel,  # Every release is in unstable.
        target=selection.target,
    )
    if record is None:
        not_found = await build_not_in_channel_error(
            depot, ident, channel=selection.channel, target=selection.target, command="download"
        )
        if not skip_missing:
            raise not_found
        on_event(Noticed(text=f"{not_found}: skipped"))
        return None
    reason = (
        "exact release requested" if ident.is_full else f"newest in channel {selection.channel}"
    )
    for text in record.notices:
        on_event(Noticed(text=text))
    choice = InstallChoice(ident=record.ident, source=ReleaseSource.DEPOT, reason=reason)
    on_event(Resolved(choice=choice))
    return record


def parse_package_list(
    data: bytes, file_name: str, *, channel: str, target: str
) -> list[PackageSelection]:
    """Parse a file that lists the packages to download.

    A .toml file contains `[[TARGET]]` tables, each with a `channel` and a list of `packages`. Any
    other file contains one ident per line and may have `#` comments.
    """
    if not file_name.endswith(".toml"):
        lines = [
            line.partition("#")[0].strip()
            for line in decode_text(data, subject=file_name).splitlines()
        ]
        return [
            PackageSelection(
                idents=tuple(Ident.parse(line) for line in lines if line),
                channel=channel,
                target=target,
            )
        ]
    tables = loads(data, thing=file_name)
    tables.pop("file_descriptor", None)  # Habitat's format allows this free-text description.
    if tables.pop("format_version", 1) != 1:
        raise FormatError(file_name, "has an unsupported format_version (expected 1)")
    return [
        _parse_package_table(table, file_name, name)
        for name, sets in tables.items()
        for table in (sets if isinstance(sets, list) else [sets])
    ]


def _parse_package_table(table: Any, file_name: str, target_name: str) -> PackageSelection:
    match table:
        case {"channel": str(channel), "packages": list(packages)} if all(
            isinstance(package, str) for package in packages
        ):
            return PackageSelection(
                idents=tuple(map(Ident.parse, packages)),
                channel=channel,
                target=str(Target.parse(target_name)),
            )
    raise FormatError(file_name, f"[[{target_name}]] needs a `channel` and a list of `packages`")
