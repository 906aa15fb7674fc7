"""Sign and verify channel states, which list a channel's releases and the revoked keys.

A channel is a named set of the releases of an origin (a publisher). A channel's state is signed
with one of the origin's keys. A channel without a signed state is only as trustworthy as its depot.

Each state has a version, a counter that is unrelated to package versions. Hosts reject a version
lower than the last one that they accepted, so a depot cannot revert to an old state. Each state
also expires, so a depot cannot withhold new states for long.

Each state also records the IDs of its predecessors. A depot could hide version 5 from a signer and
get a different version 5 signed on top of version 4. A host that accepted the original version 5
detects this fork, because the new history has a different ID for that version.

Members of the origin receive the full state. Everyone else receives a public part that omits the
private releases.

The format is described in docs/reference/depot.md.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

from hart.evidence.envelope import Trust, compact, seal, unseal
from hart.ident import Ident
from hart.keys.format import KeyName, SecretSigningKey, revision_at
from hart.version import ident_key
from steadlib.errors import ErrorCode, FormatError, TrustError

PAYLOAD_TYPE: Final = "application/vnd.stead.channel+json"
# The envelope field that holds a second envelope, for clients that cannot see private releases.
PUBLIC_PART: Final = "public"
DAY_US: Final = 86_400_000_000
# The number of predecessors that a state records. A host can miss this many promotions and still
# detect a fork.
KNOWN_BEFORE: Final = 50


@dataclass(frozen=True, slots=True, kw_only=True)
class ChannelState:
    """One version of a channel's signed contents.

    - `releases` maps each target (a platform, such as x86_64-linux) to its releases.
    - `private` holds the releases that only members of the origin can see.
    - `revoked` holds the names of the origin's revoked signing keys.
    - `lasts_days` is the validity period of this state, which its successors inherit.
    - `key` is the name of the key that signed the state.
    - `id` identifies this signed state, and `before` maps earlier versions to their IDs.
    """

    origin: str
    channel: str
    version: int
    expires_us: int
    lasts_days: int
    releases: Mapping[str, frozenset[Ident]]
    revoked: frozenset[KeyName] = frozenset()
    key: KeyName | None = None
    private: frozenset[Ident] = frozenset()
    id: str = field(default="", compare=False)
    before: Mapping[int, str] = field(default_factory=dict, compare=False)

    def newest(self, wanted: Ident, target: str) -> Ident | None:
        """Return the newest release for a target that satisfies the ident `wanted`, or None."""
        return max(
            (ident for ident in self.releases.get(target, ()) if ident.satisfies(wanted)),
            key=ident_key,
            default=None,
        )

    def heads(self, target: str) -> list[Ident]:
        """Return the newest release of each package, sorted by package name."""
        newest = {
            ident.name: ident for ident in sorted(self.releases.get(target, ()), key=ident_key)
        }
        return [newest[name] for name in sorted(newest)]

    def offers(self, ident: Ident, target: str) -> bool:
        """Return whether a release is available to hosts.

        A release that was built after the state was signed counts as available, because the state
        could not have listed it.
        """
        # Releases are named by timestamps, so format the signing time alike and compare the text.
        signed_at = revision_at((self.expires_us - self.lasts_days * DAY_US) / 1e6)
        return ident in self.releases.get(target, ()) or str(ident.release) > signed_at

    def following(self, now_us: int, **changes: Any) -> ChannelState:
        """Return the successor of this state, with a validity period starting at `now_us`."""
        ids_by_version = dict(self.before)
        if self.id:
            ids_by_version[self.version] = self.id
        predecessors = sorted(ids_by_version.items())[-KNOWN_BEFORE:]
        new_fields = {
            "version": self.version + 1,
            "expires_us": now_us + self.lasts_days * DAY_US,
            "id": "",
            "before": dict(predecessors),
        } | changes
        # The keys are field names, but mypy cannot match them to the types of the values.
        return replace(self, **new_fields)  # type: ignore[arg-type]

    def with_release(
        self, ident: Ident, target: str, now_us: int, *, private: bool = False
    ) -> ChannelState:
        """Return the successor of this state, with a release added."""
        releases = {**self.releases, target: self.releases.get(target, frozenset()) | {ident}}
        return self.following(
            now_us,
            releases=releases,
            private=self.private | {ident} if private else self.private - {ident},
        )

    def without_release(self, ident: Ident, target: str, now_us: int) -> ChannelState:
        """Return the successor of this state, with a release removed."""
        return self.following(
            now_us,
            releases={**self.releases, target: self.releases.get(target, frozenset()) - {ident}},
        )

    @property
    def idents(self) -> frozenset[Ident]:
        """The releases for all targets."""
        return frozenset(ident for idents in self.releases.values() for ident in idents)

    def follows(self, seen: ChannelState) -> bool:
        """Return whether this state is `seen` or descends from it.

        Also return True if the ancestry cannot be determined, for example when a state has no ID.
        """
        recorded_id = self.id if self.version == seen.version else self.before.get(seen.version, "")
        return not recorded_id or not seen.id or recorded_id == seen.id


def sign(state: ChannelState, key: SecretSigningKey) -> bytes:
    """Sign a state and return the serialized envelope.

    If there are private releases, the envelope also contains a separately signed public part.
    """
    private = state.private & state.idents
    full_payload = _build_payload(state, omitted=())
    if private:
        full_payload["private"] = sorted(map(str, private))
    # Hash the signature so that the ID reveals nothing about the private releases.
    full_payload["id"] = hashlib.blake2b(
        key.sign(compact(full_payload)), digest_size=16
    ).hexdigest()
    signed = seal(PAYLOAD_TYPE, compact(full_payload), key)
    if not private:
        return signed
    public_payload = _build_payload(state, omitted=private) | {"id": full_payload["id"]}
    public_envelope = seal(PAYLOAD_TYPE, compact(public_payload), key)
    return compact({**json.loads(signed), PUBLIC_PART: json.loads(public_envelope)}) + b"\n"


def _build_payload(state: ChannelState, omitted: Collection[Ident]) -> dict[str, object]:
    return {
        "origin": state.origin,
        "channel": state.channel,
        "version": state.version,
        "expires_us": state.expires_us,
        "lasts_days": state.lasts_days,
        "releases": {
            target: sorted(str(ident) for ident in idents if ident not in omitted)
            for target, idents in sorted(state.releases.items())
        },
        "revoked": sorted(map(str, state.revoked)),
        "before": {str(version): id_ for version, id_ in sorted(state.before.items())},
    }


def public_part(data: bytes) -> bytes | None:
    """Return the public part of a signed document, or None if there is no such part."""
    # The payload is base64-encoded, so it cannot contain this string.
    if f'"{PUBLIC_PART}":'.encode() not in data:
        return None
    return compact(json.loads(data)[PUBLIC_PART]) + b"\n"


def read(data: bytes, origin: str, channel: str, trust: Trust) -> ChannelState:
    """Verify a signed document and return the state that it contains.

    `trust` returns the public key with a given name. If the key is unknown, the error that it
    raises propagates. Raise TrustError if the origin did not sign the document, and FormatError if
    the document is malformed.
    """
    subject = f"state of channel {channel} of {origin}"
    unsealed = unseal(data, PAYLOAD_TYPE, origin, trust, thing=subject)
    if unsealed is None:
        raise TrustError(
            subject,
            f"is not signed by {origin}",
            next="contact the depot's operator",
            reason="not_signed_by_origin",
        )
    key, payload = unsealed
    try:
        state = _parse_state(json.loads(payload), origin, channel, key)
        if state.id:
            return state
        # A state that has no ID of its own is identified by the hash of its payload.
        return replace(state, id=hashlib.blake2b(payload, digest_size=16).hexdigest())
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError, FormatError) as error:
        raise FormatError(subject, f"is not a valid channel state: {error}") from error


def _parse_state(
    payload: Mapping[str, Any], origin: str, channel: str, key: KeyName
) -> ChannelState:
    if (payload["origin"], payload["channel"]) != (origin, channel):
        raise FormatError(
            f"{payload['origin']}/{payload['channel']}", "is not the requested channel"
        )
    releases = {
        str(target): frozenset(map(Ident.parse, idents))
        for target, idents in payload["releases"].items()
    }
    if not all(
        ident.is_full and ident.origin == origin for idents in releases.values() for ident in idents
    ):
        raise FormatError(origin, "the state lists a release from another origin")
    return ChannelState(
        origin=origin,
        channel=channel,
        version=int(payload["version"]),
        expires_us=int(payload["expires_us"]),
        lasts_days=int(payload["lasts_days"]),
        releases=releases,
        # An origin can revoke only its own keys.
        revoked=frozenset(
            revoked for revoked in map(KeyName.parse, payload["revoked"]) if revoked.name == origin
        ),
        key=key,
        private=frozenset(map(Ident.parse, payload.get("private", ()))),
        id=str(payload.get("id", "")),
        before={int(version): str(id_) for version, id_ in payload.get("before", {}).items()},
    )


def stray(version: int, seen: ChannelState, url: str) -> TrustError:
    """Build the error for a state that does not descend from the last accepted state.

    Such a state could reintroduce entries that the last state removed.
    """
    cause = (
        f"{url} returned a state (version {version}) that does not descend from the last accepted "
        f"state (version {seen.version})"
    )
    return TrustError(
        f"channel {seen.channel} of {seen.origin}",
        cause,
        next="contact the depot's operator; running services are not affected",
        reason="forked_state",
    )


def check(found: ChannelState | None, seen: ChannelState | None, now_us: int, url: str) -> None:
    """Raise TrustError unless the host may accept the state that a depot returned.

    `found` is the depot's state, and `seen` is the last state that this host accepted.
    """
    state = found or seen
    if state is None:
        return
    subject = f"channel {state.channel} of {state.origin}"
    reassurance = "running services are not affected"
    if found is None:
        raise TrustError(
            subject,
            f"{url} returned no signed state, although this host has accepted one before",
            next=f"contact the depot's operator; {reassurance}",
            reason="unsigned",
        )
    if seen is not None and found.version < seen.version:
        cause = (
            f"{url} returned an older state (version {found.version}) than the last accepted state "
            f"(version {seen.version})"
        )
        raise TrustError(
            subject,
            cause,
            next=f"contact the depot's operator; {reassurance}",
            reason="older_state",
        )
    if seen is not None and not found.follows(seen):
        raise stray(found.version, seen, url)
    if now_us >= found.expires_us:
        days = (now_us - found.expires_us) // DAY_US
        cause = (
            f"its signed state expired {days} days ago: either {url} is withholding newer states, "
            "or the channel has not been re-signed"
        )
        advice = (
            f"on a machine with the origin's secret key, run: stead origin sign {state.origin} "
            f"{state.channel}; {reassurance}"
        )
        raise TrustError(subject, cause, next=advice, error_code=ErrorCode.CHANNEL_STATE_EXPIRED)
