"""Encode and count the members' reports on the recently changed files of their group.

For each file, a report has the revision and the reason why the `file-updated` hook failed. An empty
reason means that the member is using the file. A report on a later revision also acknowledges the
earlier ones.

Only running members report.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from steadlib.limits import FACT_NAME_MAX, FACT_REASON_MAX
from supervisor.base.text import shorten_line
from supervisor.model.groups.acknowledgements import (
    MemberOutcome,
    MemberReport,
    Tally,
    tally_members,
)
from supervisor.model.groups.census import FileReport, GroupMember, TurnStep

MAX_REPORTED_FILES: Final = 8  # The number of most recently changed files that a member reports on.


def to_wire(reports: Mapping[str, FileReport]) -> dict[str, list[int | str]]:
    return {
        name: [report.revision, shorten_line(report.hook_error, FACT_REASON_MAX)]
        for name, report in [*reports.items()][-MAX_REPORTED_FILES:]
    }


def from_wire(value: object) -> dict[str, FileReport] | None:
    """Parse the reports, skipping unreadable entries.

    Return None if there are no reports.
    """
    if not isinstance(value, dict):
        return None
    reports = dict[str, FileReport]()
    for name, row in value.items():
        match row:
            case [int(revision), str(hook_error)] if (
                isinstance(name, str) and len(name) <= FACT_NAME_MAX
            ):
                reports[name] = FileReport(revision, shorten_line(hook_error, FACT_REASON_MAX))
            case _:
                pass
    return reports


def is_used(members: Iterable[GroupMember], name: str, revision: int) -> bool:
    """Return whether any serving member uses this revision of a file."""
    serving = [member for member in members if member.serving]
    return bool(tally_file_reports(serving, name, revision).rendered)


def may_omit(member: GroupMember, name: str) -> bool:
    """Return whether reports on more recent files may have displaced the one on this file."""
    reports = member.file_reports_by_name or {}
    return name not in reports and len(reports) >= MAX_REPORTED_FILES


def has_later_report(members: Iterable[GroupMember], name: str, revision: int) -> bool:
    reports = (
        (member.file_reports_by_name or {}).get(name) for member in members if member.is_reachable
    )
    return any(report is not None and report.revision > revision for report in reports)


def tally_file_reports(
    members: Iterable[GroupMember], name: str, revision: int, awaited_ids: Collection[str] = ()
) -> Tally:
    """Tally the outcomes that the members report for a revision of a file.

    The members in `awaited_ids` were serving before the upload. They have not accepted the file
    while they are down or in their turn.
    """

    def read_report(member: GroupMember) -> MemberReport:
        is_awaited = member.sys.member_id in awaited_ids
        if member.file_reports_by_name is None:
            return MemberOutcome.PENDING if is_awaited else MemberOutcome.DEFERRED, ""
        report = member.file_reports_by_name.get(name)
        if report is None or report.revision < revision:
            return MemberOutcome.PENDING, ""
        if report.revision == revision and report.hook_error:
            return MemberOutcome.FAILED, report.hook_error
        if is_awaited and member.turn is not None and member.turn.step is TurnStep.ACTIVE:
            return MemberOutcome.PENDING, ""
        return MemberOutcome.APPLIED, ""

    return tally_members(members, read_report)
