"""Convert a project that Stead 0.5.0 has deployed, before its first deployment by this version.

The hosts adopt the running services in one revision, which stead/plan/conversion.py declares. The
deployment then continues as usual, and ends the old backups (see stead/plan/project_handover.py).
Repeating an interrupted command resumes either part.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from msgspec.structs import replace

from hart.ident import Ident
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.redis_durability import REDIS
from stead.apply.packages import converted_servers
from stead.apply.packages.build_machines import HostStore
from stead.apply.packages.source_hash import read_sources
from stead.apply.project_backups import await_adopted_data
from stead.apply.ring import Ring
from stead.apply.service_adoption import ADOPTION_WAIT_S, align_secrets
from stead.apply.target import Target
from stead.files.plan_source import parse_plan
from stead.files.project_directory import ProjectDirectory
from stead.files.project_file import Project
from stead.hosts.local_state import get_last_hosts_path
from stead.hosts.operations import ListIncludedPackages
from stead.missing_lines import refuse_missing_lines
from stead.plan.build_records import DeployerKey, Records
from stead.plan.conversion import Conversion, pick_newest_report
from stead.plan.isolation_defaults import find_isolation_lines
from stead.plan.ring_state import RingState
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import say
from steadlib.errors import ConflictError
from supervisor.fleet.conversion_messages import ReadRecordedProject, RecordedProject
from supervisor.fleet.core.declaration import Build
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.fleet.core.recorded_history import find_newest_checkout
from supervisor.fleet.messages import AwaitFleet, PublishFleet
from supervisor.fleet.planning_messages import GroupDraft, ReadNeeds


def is_converting(state: RingState) -> bool:
    """Return whether a project has only its first revision, which no file has declared."""
    return bool(state.fleet.revision) and not state.fleet.declaration.defaults_version


def convert_if_needed(
    checkout: ProjectDirectory, target: Target, *, is_restore: bool, may_leave_data: bool
) -> RingState:
    """Give a project its first revision if it has none, and return the ring's state afterwards."""
    project, ring = checkout.project, target.ring
    state = ring.fetch_state()
    is_foreign = project.service in state.list_foreign_services()  # The plan names its owner.
    if not (state.fleet.revision or is_foreign):
        if _fetch_reports(project, target):
            _convert(checkout, target, is_restore=is_restore, may_leave_data=may_leave_data)
            state = ring.fetch_state()
        elif state.get_group(project.group).members:
            cause = "already runs on these hosts, but was not deployed from this project"
            raise ConflictError(project.service, cause, next=f"set another name in {PROJECT_FILE}")
    if not is_converting(state):
        return state
    await_adopted_data(ring, state, target.setup.member_ids.values(), project.service)
    return ring.fetch_state()


def _convert(
    checkout: ProjectDirectory, target: Target, *, is_restore: bool, may_leave_data: bool
) -> None:
    project, ring, fleet = checkout.project, target.ring, target.machines.fleet
    assert target.logins is not None
    target.logins.lock_hosts_again()  # This waits for any command of Stead 0.5.0.
    state, reports = ring.fetch_state(), _fetch_reports(project, target)
    conversion = Conversion(fleet, state, reports)
    conversion.check(
        is_restore=is_restore,
        may_leave_data=may_leave_data,
        known_generation=_read_known_generation(checkout),
    )
    if not conversion.is_isolated:
        refuse_missing_lines(fleet.source, find_isolation_lines(fleet, state))
    needs = _fetch_needs(ring, project.service, conversion, reports)
    records = _record_builds(project, target, state, conversion, reports)
    declaration = conversion.declare(_mark_lossy_redis(records, needs), needs)
    say(f"converting {project.service}, which Stead 0.5.0 can no longer change afterwards")
    align_secrets(ring, conversion.list_shared_passwords(), state)
    request = PublishFleet(
        declaration=declaration,
        expected_revision=0,
        summary=f"convert {project.service}",
        checkout=find_newest_checkout(conversion.record),
        groups={},
        earlier_entries=pick_newest_report(reports).entries,
    )
    revision = ring.send(request)
    # A lost host never confirms this revision. The next one removes it, or names it as missing.
    if all(host.member_id in reports for host in declaration.hosts.values()):
        ring.send(AwaitFleet(revision=revision, wait_s=ADOPTION_WAIT_S))


def _read_known_generation(checkout: ProjectDirectory) -> int:
    """Return the data generation to which Stead 0.5.0 has last deployed from this machine."""
    path = Path(f"{get_last_hosts_path(checkout.path, checkout.project.service)}.generation")
    try:
        return int(path.read_text().partition(" ")[0])
    except FileNotFoundError, ValueError:
        return 0


def _fetch_reports(project: Project, target: Target) -> dict[str, RecordedProject]:
    member_ids = list(target.setup.member_ids.values())
    replies = target.ring.send_to_each(member_ids, ReadRecordedProject(service=project.service))
    return {key: reply for key, reply in zip(member_ids, replies, strict=True) if reply is not None}


def _record_builds(
    project: Project,
    target: Target,
    state: RingState,
    conversion: Conversion,
    reports: Mapping[str, RecordedProject],
) -> Records:
    """Return a build for each stored release, and the keys that have signed them."""
    texts = {name: text for report in reports.values() for name, text in report.keys.items()}
    owners = {name: owner for name, owner in conversion.record.deployers.items() if name in texts}
    builds: list[Build] = []
    for release in conversion.list_releases():
        signers = set(owners)  # If a depot has the archives, any deployer may have signed them.
        if archives := target.machines.find_copy(release, []):
            signers &= {artifact.key for artifact in archives.artifacts}
        build = Build(sources="", release=release, keys=tuple(sorted(signers)))
        builds.append(_identify_server(project, target, state, build))
    needed = sorted({name for build in builds for name in build.keys})
    keys = {name: DeployerKey(texts[name], owners[name]) for name in needed}
    return Records(builds=tuple(builds), keys=keys)


def _identify_server(project: Project, target: Target, state: RingState, build: Build) -> Build:
    """Give a server's build the hash of the plan that continues it, so that it is not replaced."""
    store, fleet = target.machines.own_depot, target.machines.fleet
    assert isinstance(store, HostStore)
    name = Ident.parse(build.release).name
    is_server = name != project.name and name in BACKING_SERVICES
    if not is_server or (host := store.find_installation(build.release)) is None:
        return build
    package, *_ = host.call(ListIncludedPackages([build.release]))
    plan = parse_plan(converted_servers.choose_plan(package) or name, fleet.directory, fleet.source)
    sources = read_sources(plan, fleet.origin, state.members[host.member_id].system.target, ())
    local_hash = "" if package.has_older_plan else sources.local_hash
    return replace(build, sources=sources.key, local_hash=local_hash)


def _mark_lossy_redis(records: Records, needs: Mapping[str, PackageNeeds]) -> Records:
    """Let `--refresh` replace a Redis that lacks the setting `durable`."""
    lossy = {
        item.release
        for item in needs.values()
        if Ident.parse(item.release).name == REDIS and not item.can_be_durable
    }
    builds = (
        replace(item, local_hash="") if item.release in lossy else item for item in records.builds
    )
    return replace(records, builds=tuple(builds))


def _fetch_needs(
    ring: Ring, application: str, conversion: Conversion, reports: Mapping[str, RecordedProject]
) -> dict[str, PackageNeeds]:
    """Return what each running release declares. Only its own hosts have it installed."""
    specs, needs = conversion.list_specs(), dict[str, PackageNeeds]()
    for member_id, report in reports.items():
        installed = {*report.specs, application} - needs.keys()
        unknown = (spec for name, spec in specs.items() if name in installed)
        if drafts := {str(spec.service_group): GroupDraft(spec=spec.render()) for spec in unknown}:
            needs |= ring.send_to(member_id, ReadNeeds(drafts=drafts))
    return needs
