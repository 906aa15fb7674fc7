"""Decide what a signer may build on when a revoked key signed the depot's channel state.

Such a state may come from a colleague or from a thief. Its signer also chose its ID, version and
dates, so only a comparison of its contents with the locally stored state proves anything.
"""

from __future__ import annotations

from dataclasses import replace

from msgspec import Struct

from depot.channel_state import ChannelState
from steadlib.errors import TrustError


class Review(Struct, frozen=True, kw_only=True):
    """The operator's decision about states whose contents this machine does not know."""

    accepted_digests: tuple[str, ...] = ()
    discards_unknown: bool = False


def choose_predecessor(
    suspect: ChannelState, digest: str, stored: ChannelState | None, review: Review
) -> ChannelState:
    """Return the state to build on, or raise TrustError if the operator must decide.

    `digest` is the hash of the document that contains `suspect`.
    """
    if stored is not None and suspect == stored and suspect.id == stored.id:
        return stored
    known = stored or replace(suspect, releases={}, private=frozenset(), revoked=frozenset())
    changes = format_changes(known, suspect)
    changes += [f"revokes {key}" for key in sorted(suspect.revoked - known.revoked)]
    changes += [
        f"makes {ident} {'private' if ident in suspect.private else 'public'}"
        for ident in sorted((suspect.private ^ known.private) & suspect.idents, key=str)
    ]
    is_accepted = digest in review.accepted_digests
    if changes and not is_accepted and not review.discards_unknown:
        command = f"stead origin key revoke {suspect.key}"
        raise TrustError(
            f"channel {suspect.channel} of {suspect.origin}",
            f"the revoked key {suspect.key} signed changes that this machine has not seen: "
            + ", ".join(changes),
            next=(
                f"if they are legitimate: {command} --accept {digest}; otherwise: {command} "
                "--discard-unknown"
            ),
            digest=digest,
        )
    # Hosts may have seen either state, so the successor starts a new lineage above both. The depot
    # and the hosts never forget a revocation, so none can be discarded.
    return replace(
        suspect if is_accepted else known,
        version=max(suspect.version, known.version),
        lasts_days=known.lasts_days,
        revoked=suspect.revoked | known.revoked,
        id="",
        before={},
    )


def format_changes(before: ChannelState, after: ChannelState) -> list[str]:
    """Return a `+` or `-` line for each release that the new state adds or removes."""
    old = _list_releases(before)
    new = _list_releases(after)
    lines: list[str] = []
    for ident, target in sorted(old ^ new):
        marker = "+" if (ident, target) in new else "-"
        lines.append(f"{marker} {ident} for {target}")
    return lines


def _list_releases(state: ChannelState) -> set[tuple[str, str]]:
    """Return the (ident, target) pairs of a state."""
    return {(str(ident), target) for target, idents in state.releases.items() for ident in idents}
