"""Encode and count the members' reports on the secrets that the ring stores.

A report names a value only by its *stamp*, the time at which it was stored. A secret's *location*
has the form GROUP/KEY.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from hashlib import blake2b
from typing import Final

import msgspec

from supervisor.model.groups.acknowledgements import (
    OUTCOMES,
    MemberOutcome,
    MemberReport,
    Tally,
    tally_members,
)
from supervisor.model.groups.census import Census, GroupMember, SecretReport, UpdateOutcome
from supervisor.model.lifecycle.events import ServiceState

MAX_REPORTED_SECRETS: Final = 8  # A member reports only on its most recently changed secrets.
FIELD: Final = "secrets"


def make_key(location: str) -> str:
    """Return the key of a secret's report, which is short however long the secret's name is."""
    return blake2b(location.encode(), digest_size=6).hexdigest()


def to_wire(reports: Mapping[str, SecretReport] | None) -> dict[str, object]:
    return {} if reports is None else {FIELD: msgspec.to_builtins(reports)}


def from_wire(fact: Mapping[str, object]) -> dict[str, SecretReport] | None:
    try:
        return msgspec.convert(fact.get(FIELD), dict[str, SecretReport])
    except msgspec.ValidationError:
        return None


def get_report(member: GroupMember, location: str) -> SecretReport | None:
    return member.secret_reports.get(make_key(location)) if member.secret_reports else None


def list_good_stamps(census: Census, location: str) -> set[float]:
    """Return the stamps of the values that have last worked on the reachable members."""
    members = census.reachable_members(location.partition("/")[0])
    return {report.good_stamp for member in members if (report := get_report(member, location))}


def has_failed(census: Census, location: str, stamp: float) -> bool:
    """Return whether a reachable member reports a failure with a value."""
    members = census.reachable_members(location.partition("/")[0])
    reports = filter(None, (get_report(member, location) for member in members))
    return any(
        report.stamp == stamp and report.outcome is UpdateOutcome.FAILED for report in reports
    )


def is_spreading(census: Census, location: str, stamp: float) -> bool:
    """Return whether a member serves, and has yet to receive a value."""
    members = census.serving_members(location.partition("/")[0])
    reports = filter(None, (get_report(member, location) for member in members))
    return any(report.stamp != stamp for report in reports)


def tally_secret_reports(members: Iterable[GroupMember], location: str, stamp: float) -> Tally:
    def read_report(member: GroupMember) -> MemberReport:
        if member.secret_reports is None:
            return MemberOutcome.PENDING, ""
        report = get_report(member, location)
        if report is not None and report.stamp == stamp:
            return OUTCOMES[report.outcome], report.failure_reason
        if report is not None or len(member.secret_reports) >= MAX_REPORTED_SECRETS:
            return MemberOutcome.PENDING, ""
        # The member's files lack the secret, and its configuration report says why.
        config = member.config_report
        if config.outcome is UpdateOutcome.RENDERED:
            return MemberOutcome.DEFERRED, ""
        if config.outcome is UpdateOutcome.FAILED and member.state == ServiceState.WAITING:
            return MemberOutcome.PENDING, ""  # The member may be waiting for this very value.
        return OUTCOMES[config.outcome], config.failure_reason

    return tally_members(members, read_report)
