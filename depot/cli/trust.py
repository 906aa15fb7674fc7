"""The `stead origin sign` and `stead origin key revoke` commands.

They tell hosts which releases and keys are valid, so that the hosts need not trust the depot.
A channel's state is the signed, versioned list of its releases and of the revoked keys.

A command's extra keyword arguments are the options that select the depot, `--url` and `--auth`.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final

import click

from depot.channel_state import ChannelState
from depot.channels import STABLE, UNSTABLE, check_name
from depot.client.advice import suggest_on_error
from depot.client.api import Depot
from depot.client.command_options import create_depot_client, depot_options, run_with_depot
from depot.client.signed_channels.follower import wall_us
from depot.client.signed_channels.revocation import revoke_key
from depot.client.signed_channels.signer import ChannelSigner
from depot.client.signed_channels.suspect_states import Review, format_changes
from hart.cli.keys import key_cache
from hart.keys.cache import KeyName
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_outcome, warn
from steadlib.cli.options import cache_options, json_option
from steadlib.errors import NotFoundError, UsageError

MAX_LISTED_CHANGES: Final = 20  # The maximum number of added and removed releases to print.
DEFAULT_VALIDITY_DAYS: Final = 90


@declare.command(
    "origin sign", "Sign a channel's release list so that hosts need not trust the depot"
)
@click.argument("origin")
@click.argument("channel", default=STABLE)
@click.option(
    "--days",
    type=click.IntRange(1, 3650),
    help="Validity of this and later signed states, in days.  [default: the previous value, or 90]",
)
@click.option(
    "--renew",
    is_flag=True,
    help=(
        "Extend the expiry of the last signed release list, ignoring the depot's current contents. "
        "Intended for scheduled jobs."
    ),
)
@click.option(
    "--after-restore",
    is_flag=True,
    help="Start again from the depot's current contents after a restore has lost signed states.",
)
@depot_options
@cache_options
@json_option
def sign(
    origin: str,
    channel: str,
    days: int | None,
    root: str | None,
    cache_key_path: str | None,
    *,
    renew: bool,
    after_restore: bool,
    as_json: bool,
    **at: Any,
) -> None:
    """Sign the list of releases in CHANNEL (default: stable) with ORIGIN's key on this host.

    Once a host has seen a signed state of the channel, it accepts only signed states. The depot can
    then no longer roll back to an earlier release, or withhold a newer one after the state expires.

    Later promotions sign the channel automatically if they run on a host that has the key.
    """
    if channel == UNSTABLE:
        cause = (
            "cannot be signed: it receives every upload, and hosts that follow a signed state "
            "would not see new uploads"
        )
        raise UsageError(
            f"channel {UNSTABLE} of {origin}", cause, next=f"stead origin sign {origin} {STABLE}"
        )
    if renew and after_restore:
        raise UsageError(
            "--renew",
            "cannot be combined with --after-restore",
            next=(
                "use --renew to extend the signed release list, or --after-restore to sign the "
                "depot's current releases"
            ),
        )
    keys = key_cache(root, cache_key_path)
    now_us = wall_us()
    with suggest_on_error(
        NotFoundError,
        "run this command on a machine with the secret key, or import the key: "
        f"stead origin key import < {origin}-REVISION.sig.key",
    ):
        keys.latest_secret(origin)

    async def sign_channel(depot: Depot) -> tuple[ChannelState | None, ChannelState]:
        return await _sign_next_state(
            depot,
            ChannelSigner(depot, keys, origin, check_name(channel)),
            now_us,
            days=days,
            renew=renew,
            after_restore=after_restore,
        )

    previous, state = run_with_depot(create_depot_client(**at), sign_channel)
    _report_signed_state(origin, channel, previous, state, as_json=as_json)


async def _sign_next_state(
    depot: Depot,
    signer: ChannelSigner,
    now_us: int,
    *,
    days: int | None,
    renew: bool,
    after_restore: bool,
) -> tuple[ChannelState | None, ChannelState]:
    """Sign and upload a channel's next state, and return the previous and the new state."""
    origin, channel = signer.origin, signer.channel
    previous: ChannelState | None
    if after_restore:
        depot_state = await signer.fetch_depot_state()
        previous = signer.build_state_after_restore(depot_state)
    else:
        previous = await signer.fetch_verified_state(allow_expired=True)
    if previous is None and renew:
        raise NotFoundError(
            f"state of channel {channel} of {origin}",
            "has never been signed, so it cannot be renewed",
            next=f"stead origin sign {origin} {channel}",
        )
    empty_state = ChannelState(
        origin=origin,
        channel=channel,
        version=0,
        expires_us=0,
        lasts_days=DEFAULT_VALIDITY_DAYS,
        releases={},
    )
    base_state = previous or empty_state
    base_state = replace(base_state, lasts_days=days or base_state.lasts_days)
    # `following` returns the successor of a state, which is valid from `now_us`.
    if renew:
        state = base_state.following(now_us)
    else:
        content = await depot.content(origin, channel)
        state = base_state.following(now_us, releases=content.releases, private=content.private)
    if await signer.send(state) is None:
        raise UsageError(
            f"channel {channel} of {origin}",
            "was signed concurrently by another client",
            next="try again",
        )
    return previous, state


def _report_signed_state(
    origin: str, channel: str, previous: ChannelState | None, state: ChannelState, *, as_json: bool
) -> None:
    count = sum(map(len, state.releases.values()))
    if as_json:
        show_json(
            {
                "origin": origin,
                "channel": channel,
                "version": state.version,
                "releases": count,
                "days": state.lasts_days,
            }
        )
        return
    if previous is not None:
        for line in format_changes(previous, state)[:MAX_LISTED_CHANGES]:
            say(line)
    count_text = "1 release" if count == 1 else f"{count} releases"
    duration = "1 day" if state.lasts_days == 1 else f"{state.lasts_days} days"
    say(f"signed channel {channel} of {origin} with {count_text}, valid for {duration}")
    if previous is None:
        say(
            "hosts that receive this state will accept only signed states for this channel from "
            "now on"
        )


@declare.command("origin key revoke", "Revoke a signing key on all hosts")
@click.argument("key", metavar="KEY")
@click.option(
    "--accept",
    multiple=True,
    metavar="DIGEST",
    help="Keep the unknown changes that an earlier run listed with this digest. Can be repeated.",
)
@click.option(
    "--discard-unknown",
    is_flag=True,
    help="Where KEY signed unknown changes, sign the releases that this machine last saw instead.",
)
@depot_options
@cache_options
@json_option
def revoke(
    key: str,
    accept: tuple[str, ...],
    root: str | None,
    cache_key_path: str | None,
    *,
    discard_unknown: bool,
    as_json: bool,
    **at: Any,
) -> None:
    """Tell all hosts to stop trusting KEY (ORIGIN-REVISION), for example after a theft.

    Hosts learn of the revocation from the next state of a signed channel, and then refuse to
    install anything that the key signed. Running services are not affected, so build and promote
    new releases to replace them.

    This host must have another key of the same origin. If the command is interrupted, repeat it.
    """
    key_name = KeyName.parse(key)
    keys = key_cache(root, cache_key_path)
    origin = key_name.name
    if keys.latest_secret(origin).key == key_name:
        advice = (
            f"stead origin key generate {origin} && stead origin key upload {origin}, then "
            "download the new key on each host"
        )
        raise UsageError(
            f"key {key_name}",
            f"is the newest key of {origin} on this machine; a newer key is required to revoke it",
            next=advice,
        )

    review = Review(accepted_digests=accept, discards_unknown=discard_unknown)
    errors = run_with_depot(
        create_depot_client(**at), lambda depot: revoke_key(depot, keys, key_name, review)
    )
    channels = [channel for channel, error in errors.items() if error is None]
    if failures := [error for error in errors.values() if error is not None]:
        unfinished = ", ".join(channel for channel in errors if channel not in channels)
        if channels:
            say(f"revoked {key_name} in {', '.join(channels)}")
        warn(f"the revocation of {key_name} is not yet published in {unfinished}")
        raise failures[0]
    show_outcome(
        {"key": str(key_name), "channels": channels},
        f"revoked {key_name} in {', '.join(channels)}: hosts will no longer install packages "
        "signed with this key",
        as_json=as_json,
    )
