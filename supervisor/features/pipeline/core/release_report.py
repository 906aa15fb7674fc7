"""Build the report that tells the depot which releases a ring runs, and decide when to send it.

One host reports for the whole ring. It is chosen as described in event_sender.py. A release report
goes to the depot, whereas a `SenderReport` is the state that each host publishes to the ring. Here,
that state holds the digest and the time of the last release report that the host sent.

A report is sent after each change and at least once a day. Reports are at least
REPORT_MIN_INTERVAL_S apart, because a rollout updates hosts one at a time.

Services on unreachable hosts are included, because they are probably still running and will need
their release when they restart. Stopped services count only in the list of each host's services.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from hashlib import blake2b
from typing import Final

from msgspec import json, to_builtins
from msgspec.structs import replace

from depot.messages import ReportedHost
from steadlib.wire import encode
from supervisor.features.notifications.core.event_sender import SenderReport
from supervisor.gossip.engine.core.record_exchange import has_left
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth
from supervisor.gossip.record_types import departed_key
from supervisor.gossip.records.records import Records
from supervisor.model.groups.census import REACHABLE, Census
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.model.groups.facts import HOST_FACT_NAME, has_no_other_services
from supervisor.model.groups.jobs import read_host_jobs

REPORT_MIN_INTERVAL_S: Final = 60.0  # The minimum interval between two reports.
# An unchanged report is resent after 20 hours, which ensures one report per day.
REPORT_RESEND_S: Final = 72_000.0
# The report state is published as `member/<id>/release-report`.
FACT_NAME: Final = "release-report"
# The Unix start time by release and host name, or 0 if the time is unknown.
Releases = dict[str, dict[str, int]]
Hosts = dict[str, ReportedHost]
SERVICES_MAX: Final = 40_000  # With more, the hosts' entries would exceed the depot's size limit.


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
    names = _name_hosts(census)
    releases: Releases = {}
    for member in members:
        hosts = releases.setdefault(str(member.pkg), {})
        hosts[names[member.sys.member_id]] = member.state_changed_at
    return releases


def _name_hosts(census: Census) -> dict[str, str]:
    members = (member for group in census.groups.values() for member in group)
    names = {one.sys.member_id: one.sys.hostname for one in members if not one.is_removed}
    counts = Counter(names.values())
    return {key: name if counts[name] == 1 else f"{name} {key[:8]}" for key, name in names.items()}


def collect_hosts(census: Census, members: Iterable[RingMember], records: Records) -> Hosts:
    """Return each host's jobs and services, including the stopped services, by its member ID.

    A host withdraws its services while it shuts down, so its list is not always complete.
    """
    if sum(map(len, census.groups.values())) > SERVICES_MAX:
        return {}
    services: dict[str, dict[str, str]] = {}
    for group in census.groups.values():
        for entry in group:
            services.setdefault(entry.sys.member_id, {})[str(entry.group)] = str(entry.pkg)
    hosts, names = {}, _name_hosts(census)
    for member in members:
        key = member.id.hex()
        name, loaded = names.get(key, member.announcement.name), services.get(key, {})
        if has_left(records.get(departed_key(member.id)), member.generation):
            hosts[key] = ReportedHost(name)
            continue
        is_reachable = member.health in REACHABLE
        fact = read_host_fact(records, member.id, HOST_FACT_NAME)
        is_complete = is_reachable and has_no_other_services(fact, len(loaded))
        jobs = read_host_jobs(records, member.id)
        loaded = {str(job.group): str(job.release) for job in jobs if job.release.is_full} | loaded
        hosts[key] = ReportedHost(name, loaded, is_reachable, is_complete)
    return hosts


def hash_releases(releases: Releases, hosts: Hosts | None = None) -> bytes:
    """Hash the releases and their hosts.

    Start times are excluded so that a crash loop does not trigger new reports.
    """
    return blake2b(
        encode([[release, sorted(names)] for release, names in sorted(releases.items())])
        + json.encode(hosts, order="sorted"),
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
    ring: str, releases: Releases, hosts: Hosts, sender_states: Mapping[bytes, SenderReport]
) -> dict[str, object]:
    """Build the request body.

    Its `replaces` field lists the hosts that may have reported before.
    """
    return {
        "ring": ring,
        "replaces": sorted(member.hex() for member in sender_states),
        "releases": releases,
        "hosts": to_builtins(hosts),
    }
