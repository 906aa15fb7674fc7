"""Decide which release a service runs and when it is updated.

Releases come from a channel, such as `stable`, in the depot. The channel's head is its newest
release. An ident is a package identifier, which is fully qualified if it names one release.

- The release is chosen once and recorded. A crash, restart or reboot never changes it.
- A new release is on trial until it has been ready for TRIAL_S, and healthy if it has a health
  check. If it fails sooner, the service immediately rolls back to the last good release (see
  last_good.py). The failed release is quarantined until the channel has a different one.
- The `latest` condition only upgrades, whereas `track-channel` follows the head of the channel even
  to an older release. A service with a fully qualified ident is never updated.
- Nothing changes while the depot is unreachable. Polling uses jitter and backs off when there is no
  response.
- The channel's newest release is tracked for every service, regardless of its update strategy, so
  that it can be shown to users.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Final

from msgspec import Struct

from hart.ident import Ident
from hart.version import ident_key
from steadlib.backoff import compute_backoff_s
from steadlib.limits import UPDATE_JITTER
from supervisor.model.spec.spec import Condition, ServiceSpec, Strategy

UPDATE_RETRY_MAX_S: Final = 600.0  # The maximum backoff when the depot does not respond.
# The polling interval, in update periods, of a service that does not update itself. By default this
# is an hour, so 10,000 such services send three polls per second.
SLOW_POLL_PERIODS: Final = 60
SLOW_POLL_MAX_S: Final = 86_400.0  # Poll at least once a day, even if the update period is long.


@dataclass(frozen=True, slots=True, kw_only=True)
class ReleaseChoice:
    """A service's releases. `fallback_release` is the last good one while `release` is on trial."""

    release: Ident
    fallback_release: Ident | None = None
    quarantined: Ident | None = None
    quarantine_reason: str = field(default="", compare=False)  # Why `quarantined` failed.


class ChannelHead(Struct, frozen=True, kw_only=True):
    """The newest release in a channel, as reported by the depot at Unix time `seen_at`."""

    release: Ident
    channel: str
    seen_at: float


class ReleaseVerdict(Struct, frozen=True):
    """An update decision. If `target` is None, the service keeps its current release."""

    target: Ident | None
    reason: str


def needs_ring(spec: ServiceSpec) -> bool:
    """Return whether the first start has to wait until the state of the ring is known."""
    return spec.strategy is Strategy.ROLLING and not spec.ident.is_full


def recover_release(installed: list[Ident], last_release: str) -> Ident | None:
    """Choose the release for a service whose recorded choice has been lost.

    Return the only installed release, or else `last_release`, the release that the service last
    ran, if that is known. Any other installed release might be quarantined or only staged.
    """
    if len(installed) == 1:
        return installed[0]
    by_ident = {str(ident): ident for ident in installed}
    # Nothing is installed, so the last release has to be downloaded again.
    if last_release and not by_ident:
        return Ident.parse_full(last_release)
    return by_ident.get(last_release)


def keeps_release(spec: ServiceSpec, has_options: bool) -> bool:
    """Return whether a service keeps its release when it is loaded again.

    It does with the rolling strategy, and whenever options are given, since only those options
    should change. Otherwise `svc load ORIGIN/NAME --force` selects the newest release.
    """
    return has_options or spec.strategy is Strategy.ROLLING


def keep_matching_choice(spec: ServiceSpec, choice: ReleaseChoice | None) -> ReleaseChoice | None:
    """Return the recorded choice, or None if it no longer matches the spec's ident."""
    return choice if choice is not None and choice.release.satisfies(spec.ident) else None


def decide(spec: ServiceSpec, choice: ReleaseChoice, head: Ident | None) -> ReleaseVerdict:
    """Decide whether to update to `head`, which is None if the channel has no release."""
    if spec.strategy is Strategy.NONE:
        return ReleaseVerdict(None, "the update strategy is none")
    if spec.ident.is_full:
        return ReleaseVerdict(None, "the ident is pinned to one release")
    if head is None:
        return ReleaseVerdict(None, f"{spec.ident} is not in channel {spec.channel}")
    if head == choice.release:
        return ReleaseVerdict(None, f"already running the latest release in channel {spec.channel}")
    if head == choice.quarantined:
        cause = f": {choice.quarantine_reason}" if choice.quarantine_reason else ""
        return ReleaseVerdict(
            None,
            f"{head} failed on this host and is quarantined until channel {spec.channel} has "
            f"another release{cause}",
        )
    if choice.fallback_release is not None:
        return ReleaseVerdict(None, f"{choice.release} is still in its health-check period")
    if spec.condition is Condition.LATEST and ident_key(head) < ident_key(choice.release):
        return ReleaseVerdict(
            None,
            f"channel {spec.channel} has {head}, which is older, and the update condition is "
            "latest",
        )
    return ReleaseVerdict(head, f"channel {spec.channel} has {head}")


def get_polled_ident(spec: ServiceSpec) -> Ident:
    """Return the ident for which to poll the depot.

    A fully qualified ident is reduced to its origin and name.
    """
    return spec.ident.family if spec.ident.is_full else spec.ident


def find_available_update(
    spec: ServiceSpec, choice: ReleaseChoice | None, available: ChannelHead | None
) -> Ident | None:
    """Return the channel's release if it is an available update, or else None.

    An older release counts only under the `track-channel` condition.
    """
    if (
        choice is None
        or available is None
        or available.channel != spec.channel
        or available.release == choice.release
    ):
        return None
    is_older = ident_key(available.release) < ident_key(choice.release)
    return None if is_older and spec.condition is not Condition.TRACK_CHANNEL else available.release


def expire_quarantine(
    choice: ReleaseChoice, previous_head: Ident | None, head: Ident | None
) -> ReleaseChoice:
    """Lift the quarantine once the channel has moved on from the failed release.

    A release that was loaded by name may never have been the head, so a different head is not
    enough: it must have changed, or be newer.
    """
    if choice.quarantined is None or head == choice.quarantined:
        return choice
    has_changed = previous_head not in (None, head)
    is_newer = head is not None and ident_key(head) > ident_key(choice.quarantined)
    return replace(choice, quarantined=None) if has_changed or is_newer else choice


def updates_automatically(spec: ServiceSpec) -> bool:
    """Return whether this host updates the service on its own."""
    return spec.strategy is Strategy.AT_ONCE and not spec.ident.is_full


def poll_period_s(spec: ServiceSpec, update_period_s: float) -> float:
    """Return the depot polling interval, which is long if the result is only displayed."""
    if updates_automatically(spec):
        return update_period_s
    slow_period_s = min(update_period_s * SLOW_POLL_PERIODS, SLOW_POLL_MAX_S)
    return max(update_period_s, slow_period_s)


def next_poll_s(period_s: float, failed_polls: int, random_fraction: float) -> float:
    """Return the seconds until the next poll, with backoff and jitter.

    `failed_polls` is the number of consecutive polls without a response, and `random_fraction` is a
    random number in [0, 1).
    """
    delay_s = compute_backoff_s(failed_polls + 1, period_s, max(period_s, UPDATE_RETRY_MAX_S))
    return delay_s * (1 - UPDATE_JITTER + 2 * UPDATE_JITTER * random_fraction)
