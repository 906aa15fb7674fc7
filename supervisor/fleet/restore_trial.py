"""Read whether the restore that belongs to a change is still on trial, or has failed in it."""

from __future__ import annotations

from supervisor.api.host import Host
from supervisor.fleet.core.change import ChangeRestore, RestoreTrial
from supervisor.fleet.core.restore_rules import has_returned
from supervisor.fleet.data_facts import read_published_reports
from supervisor.gossip.messages import MemberHealth


def read_trial(host: Host, restore: ChangeRestore | None) -> RestoreTrial:
    """Return the lead's verdict. A lead that is unreachable does not hold up the change."""
    if restore is None:
        return RestoreTrial()
    lead, is_open = restore.services[0], False
    group = next(name for name in restore.groups if name.partition(".")[0] == lead)
    for member_id, report in read_published_reports(host, lead).items():
        member = host.ring.members.get(bytes.fromhex(member_id))
        if member is None or not host.records.may_run(member.announcement.public_key, group):
            continue
        if report.known is not None and has_returned(report.known, restore.id):
            return RestoreTrial(failure=f"the former data was {report.known.origin}")
        is_leading = report.restore_order is not None and report.restore_order.id == restore.id
        is_open = is_open or (is_leading and member.health <= MemberHealth.SUSPECT)
    return RestoreTrial(is_open=is_open)
