"""Wait until the fleet matches a revision, or until it is clear that it will not.

The wait only observes. The hosts carry out the change, and undo it, whether or not anybody waits.

Each remaining difference is a *finding*. The kind of the most important one, and how long that kind
has lasted, decide whether the wait goes on. The wait also ends if another revision replaces this
one. Whether the fleet also works is checked afterwards, by a separate request.
"""

from __future__ import annotations

from math import inf
from typing import Final

from supervisor.api.host import Host
from supervisor.api.waiter import wait_for_change
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.progress import FleetEvent, Progress
from supervisor.fleet import drift
from supervisor.fleet.apply_progress import list_group_events
from supervisor.fleet.core import apply_outcome
from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.fleet.core.document import read_document
from supervisor.fleet.core.owners import describe_revision, validate_owner
from supervisor.fleet.fleet_view import FleetView
from supervisor.fleet.messages import APPLY_AGAIN, AwaitFleet
from supervisor.model.groups.change_outcome import ChangeOutcome, ChangeState

PAUSE_PER_HOST_S: Final = 0.002  # A waiting command reads the reports of a large ring less often.


class FleetWatch:
    """The observer of one revision."""

    def __init__(self, host: Host, owner: str, revision: int, say: ProgressCallback) -> None:
        self._host, self._owner, self._revision, self._say = host, owner, revision, say
        self._reported: tuple[str, FleetEvent] = ("", FleetEvent({}))
        self._revision_id = b""
        self._kind_since: dict[Kind, float] = {}
        self.findings: list[Finding] = []
        self._outcome, self._due_at = ChangeOutcome(ChangeState.PENDING), -inf

    def observe(self) -> ChangeOutcome:
        """Return the outcome so far, and report any new progress."""
        if clock.now() >= self._due_at:
            self._outcome = self._judge()
            self._due_at = clock.now() + PAUSE_PER_HOST_S * len(self._host.ring.members)
        return self._outcome

    def _report_progress(self, view: FleetView) -> None:
        text = apply_outcome.summarize_progress(self.findings)
        event = FleetEvent(list_group_events(view, self.findings, self._reported[1].groups))
        if text and (text, event) != self._reported:
            self._reported = (text, event)
            self._say(Progress(text, event))

    def _judge(self) -> ChangeOutcome:
        subject = describe_revision(self._owner, self._revision)
        document = read_document(self._host.records, self._owner)
        if document.revision < self._revision:
            return ChangeOutcome(ChangeState.PENDING, subject, "has not reached this host")
        # Two concurrent applies can get the same number, so the first ID that is seen must stay.
        self._revision_id = self._revision_id or document.content.id
        if (document.revision, document.content.id) != (self._revision, self._revision_id):
            reason = "was replaced by another change"
            return ChangeOutcome(ChangeState.SUPERSEDED, subject, reason, APPLY_AGAIN)
        view = FleetView(self._host, document)
        self.findings = drift.list_findings(view)
        self._report_progress(view)
        kind, now = self.findings[0].kind if self.findings else Kind.NOTICE, clock.now()
        # The clock starts again whenever the most important kind changes.
        self._kind_since = {kind: self._kind_since.get(kind, now)}
        return apply_outcome.judge(subject, self.findings, now - self._kind_since[kind])


async def wait_for_revision(host: Host, request: AwaitFleet, say: ProgressCallback) -> None:
    """Return once the fleet matches the revision, or raise the outcome's error."""
    watch = FleetWatch(host, validate_owner(request.owner), request.revision, say)
    await wait_for_change(
        host, watch.observe, request.wait_s, say, reports_progress=False, recovery_s=inf
    )
