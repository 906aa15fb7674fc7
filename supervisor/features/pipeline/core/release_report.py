"""Build the report that tells the depot which releases a ring runs, and decide when to send it.

One host reports for the whole ring. It is chosen as described in event_sender.py. A release report
goes to the depot, whereas a `SenderReport` is the state that each host publishes to the ring. Here,
that state holds the digest and the time of the last release report that the host sent.

A report is sent after each change and at least once a day. Reports are at least
REPORT_MIN_INTERVAL_S apart, because a rollout updates hosts one at a time.

Services on unreachable hosts are included, because they are probably still running and will need
their release when they restart. Stopped services are excluded.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from hashlib import blake2b
from typing import Final

from msgspec.structs import replace

from steadlib.wire import encode
from supervisor.features.notifications.core.event_sender import SenderReport
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import Census

REPORT_MIN_INTERVAL_S: Final = 60.0  # The minimum interval between two reports.
# An unchanged report is resent after 20 hours, which ensures one report per day.
REPORT_RESEND_S: Final = 72_000.0
# The report state is published as `member/<id>/release-report`.
FACT_NAME: Final = "release-report"
# The Unix start time by release and host name, or 0 if the time is unknown.
Releases = dict[str, dict[str, int]]


def collect_running_releases(census: Census) -> Releases:
    """Return the running releases with their hosts and start times.

    Hosts that share a name are distinguished by a prefix of their member ID.
    """
    members = [
        member
        for group in census.groups.values()
        for member in group
        if member.host_health is not MemberHealth.DEPARTED and member.state != "down"
    ]
    distinct_hosts = {(member.sys.hostname, member.sys.member_id) for member in members}
    name_counts = Counter(name for name, _ in distinct_hosts)
    releases: Releases = {}
    for member in members:
        host = member.sys.hostname
        hosts = releases.setdefault(str(member.pkg), {})
        if name_counts[host] != 1:
            host = f"{host} {member.sys.member_id[:8]}"
        hosts[host] = member.state_changed_at
    return releases


def hash_releases(releases: Releases) -> bytes:
    """Hash the releases and their hosts.

    Start times are excluded so that a crash loop does not trigger new reports.
    """
    return blake2b(
        encode([[release, sorted(hosts)] for release, hosts in sorted(releases.items())]),
        digest_size=8,
    ).digest()


def is_due(current_digest: bytes, sender_states: Iterable[SenderReport], now: float) -> bool:
    """Return whether a report is due. `sender_states` must cover all hosts, including lost ones."""
    sent = [entry for report in sender_states for entry in report.sent]
    if not sent:
        return True
    last_digest, sent_at = max(sent, key=lambda entry: entry[1])
    interval_s = REPORT_RESEND_S if last_digest == current_digest else REPORT_MIN_INTERVAL_S
    return now - sent_at >= interval_s


def mark_reported(sender_state: SenderReport, current_digest: bytes, now: float) -> SenderReport:
    return replace(sender_state, sent=((current_digest, now),))


def build_body(
    ring: str, releases: Releases, sender_states: Mapping[bytes, SenderReport]
) -> dict[str, object]:
    """Build the request body.

    Its `replaces` field lists the hosts that may have reported before.
    """
    return {
        "ring": ring,
        "replaces": sorted(member.hex() for member in sender_states),
        "releases": releases,
    }
