"""Let a fleet file take a project's services over. plan/owner_change.py has the rules."""

from __future__ import annotations

from stead.apply import backup_keys
from stead.apply.confirmation import confirm_if_needed
from stead.apply.file_validation import review_file
from stead.apply.line_format import show_plan_lines
from stead.apply.options import ApplyOptions
from stead.apply.project_backup_key import keep_key
from stead.apply.ring import Ring
from stead.apply.service_adoption import ADOPTION_WAIT_S, read_specs
from stead.apply.target import Target
from stead.files.fleet_file import FleetFile
from stead.missing_lines import refuse_missing_lines
from stead.plan import former_backups, owner_change
from stead.plan.lines import PlanLine
from stead.plan.ring_state import RingState
from supervisor.fleet.core.proxy_sharing import list_proxy_hosts
from supervisor.fleet.messages import AwaitFleet, PublishFleet
from supervisor.model.reverse_proxy import WEB_SERVER


def take_over_project(
    target: Target, fleet: FleetFile, options: ApplyOptions, owner: str
) -> PlanLine:
    """Check the file, and change the owner after confirmation, unless this is a dry run."""
    project_ring = Ring(target.ring.client, owner)
    project = project_ring.fetch_state()
    owner_change.require_settled(project)
    proxy_spec = _read_proxy_spec(target.ring, project)
    declaration = owner_change.build_declaration(
        fleet, project, target.setup.member_ids, proxy_spec
    )
    predicted = owner_change.predict_state(project, declaration)
    refuse_missing_lines(fleet.source, former_backups.find_missing_lines(fleet, predicted))
    review_file(fleet, predicted, target.setup, is_rollback=False)
    line = owner_change.describe_change(project)
    if options.dry_run:
        return line
    if fleet.backups.place and not backup_keys.list_available_keys(fleet.backup_name):
        backup_keys.refuse_if_new_key_would_be_lost(fleet)
    if not options.as_json:
        show_plan_lines([line])
    confirm_if_needed([line], options)
    keep_key(project_ring, project)  # The hosts give it only to a project.
    checkouts = (item.checkout for item in reversed(project.fleet.history) if item.checkout)
    request = PublishFleet(
        declaration=declaration,
        expected_revision=0,
        summary=str(line),
        checkout=next(checkouts, None),  # An older clone must not undo the project's last commit.
        groups={},
    )
    target.ring.send(AwaitFleet(revision=target.ring.send(request), wait_s=ADOPTION_WAIT_S))
    return line


def _read_proxy_spec(ring: Ring, project: RingState) -> str:
    hosts = sorted(list_proxy_hosts([project.fleet.declaration]))
    specs = read_specs(ring, project, {WEB_SERVER: hosts})
    return specs[WEB_SERVER].render() if hosts else ""
