"""Describe the ring's hosts, groups and secrets, with which `stead apply` compares a file.

This module only reads, for the command's plan. The "facts" in its reply are plain descriptions, and
not the ring's records of that name. A group's *standing* says whether it matches the declaration,
is changing to it, was rolled back from it (UNDONE), or has drifted.

A *role key* is a key pair that all AWS instances of one role share, so that a new instance can read
the role's secrets. A member *proves* that it has one by signing with it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from contextlib import suppress

from hart.image.rules import UnsavedData
from steadlib.errors import InputError
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.rings.ring_key import get_current_keys
from supervisor.api.commands.services import admission
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.cluster.lease.electorate_changes import read_version
from supervisor.cluster.rollout.freeze import describe_freeze
from supervisor.fleet import role_key
from supervisor.fleet.core.declared_keys import (
    KeyPath,
    list_declared_keys,
    list_table_keys,
)
from supervisor.fleet.core.group_comparison import Standing
from supervisor.fleet.core.project_history import Command
from supervisor.fleet.fleet_view import FleetView, read_view
from supervisor.fleet.planning_messages import (
    FindUnsavedData,
    GroupFacts,
    InspectRing,
    RingFacts,
    RoleKey,
)
from supervisor.fleet.secrets import handlers  # noqa: F401 (This registers them.)
from supervisor.fleet.secrets.facts import inspect_secrets, list_excluded, list_reader_keys
from supervisor.gossip.keys.expulsion import is_locked_out
from supervisor.gossip.keys.identity import member_id
from supervisor.model.groups.census import TurnStep
from supervisor.model.groups.jobs import all_jobs
from supervisor.model.role_names import validate_role
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.absent_members import read_primary_key_id
from supervisor.ring.admission.secret_permits import read_rules_text, rules_key


@handler()
async def inspect_ring(host: Host, request: InspectRing, say: ProgressCallback) -> RingFacts:
    await admission.await_ring(host, say)
    if request.roles and host.ring.missing_instances_reason:  # They may have been terminated.
        await host.ring.recheck_missing_hosts(waits_for_launching=True)
    proven = read_proven_keys(host)
    role_keys = await fetch_role_keys(host, request.roles, proven) if host.settings.role_key else {}
    stored_groups = {key.split("/")[1] for key in host.records.keys("group/")}
    view = read_view(host, request.owner)
    return RingFacts(
        member_id=host.sys.member_id,
        now=clock.wall(),
        is_locked=host.records.is_locked,
        has_role_key=bool(host.settings.role_key),
        key_holders=[member for member, key in proven.items() if key],
        role_keys=role_keys,
        reader_keys=list_reader_keys(host),
        jobs=list_jobs(host),
        expelled=list_expelled(host),
        missing_hosts_reason=host.ring.missing_instances_reason,
        groups={
            name: inspect_group(view, ServiceGroup.parse(name))
            for name in sorted(stored_groups.union(host.census.groups, view.declared_groups))
        },
    )


def list_expelled(host: Host) -> list[str]:
    """Return the hosts that an expulsion has locked out, and that have not got the key again."""
    if host.ring.keyring.primary is None:
        return []
    keys, absent, expelled = get_current_keys(host), host.ring.absent_members.by_id, []
    for member in keys.expelled:
        row = absent.get(member)
        key_id = row.key_id if row else read_primary_key_id(host.records, member)
        if is_locked_out(keys, member, key_id):
            expelled.append(member.hex())
    return expelled


@handler()
async def find_unsaved_data(
    host: Host, request: FindUnsavedData, _: ProgressCallback
) -> UnsavedData | None:
    if (service := host.services.get(request.service)) is None:
        return None
    await service.data_notices.search_image()
    return service.data_notices.unsaved


def list_jobs(host: Host) -> dict[str, list[str]]:
    services: dict[str, list[str]] = {}
    for member, job in all_jobs(host.records, host.ring.members):
        services.setdefault(member.id.hex(), []).append(job.group.service)
    return services


def read_proven_keys(host: Host) -> dict[str, bytes]:
    return {peer.id.hex(): role_key.read_proven_key(host, peer) for peer in host.ring.members}


async def fetch_role_keys(
    host: Host, roles: tuple[str, ...], proven: Mapping[str, bytes]
) -> dict[str, RoleKey]:
    keys = {}
    for role in roles:
        validate_role(role)
        if key := await role_key.fetch_public_key(host, role):
            members = [member for member in proven if proven[member] == key]
            keys[role] = RoleKey(public_key=key.hex(), id=member_id(key).hex(), members=members)
    return keys


def list_settled(host: Host, group: ServiceGroup) -> list[str]:
    """Return the serving members, except those that wait for a turn to restart with new files."""
    return [
        member.sys.member_id
        for member in host.census.serving_members(group)
        if member.turn is None or member.turn.step is not TurnStep.WAITING
    ]


def inspect_group(view: FleetView, group: ServiceGroup) -> GroupFacts:
    host, record = view.host, view.read_record(str(group))
    standing = view.compare(str(group)).standing if str(group) in view.declared_groups else None
    release = view.states.find_current_release(group)
    good_release = view.states.find_good_release(group)
    latest, electorate = record.current_config, host.leases.electorate(group)
    rules, rules_text = host.records.get(rules_key(str(group))), ""
    with suppress(InputError):  # Unreadable rules admit nobody, and can be replaced.
        rules_text = read_rules_text(rules)
    return GroupFacts(
        members=[member.sys.member_id for member in host.census.members(group)],
        serving=list_settled(host, group),
        electors=[member.hex() for member in electorate.members] if electorate else [],
        electorate_version=read_version(host, group) if electorate else 0,
        leader=leader[0] if (leader := host.leases.leader(group)) else "",
        secrets=inspect_secrets(host, group),
        excluded=list_excluded(host, str(group)),
        rules=rules_text,
        rules_author=member_id(rules.author).hex() if rules else "",
        newest_version=host.group_configs.current_version(group),
        version=latest.version,
        config=None if latest.read_error else latest.values_text,
        author=latest.author,
        file_keys=[list(path) for path in list_file_keys(view, group, standing)],
        spec=record.current_spec if record.declared_spec is not None else None,
        release=str(release) if release is not None else None,
        good_release=str(good_release) if good_release is not None else None,
        standing=standing,
        freeze=describe_freeze(host.records, group, clock.wall()),
        has_job_on_several_hosts=has_job_on_several_hosts(host, group),
    )


def has_job_on_several_hosts(host: Host, group: ServiceGroup) -> bool:
    jobs = all_jobs(host.records, host.ring.members)
    host_counts = Counter(job.process for _, job in jobs if job.group == group)
    return any(count > 1 for count in host_counts.values())


def list_file_keys(
    view: FleetView, group: ServiceGroup, standing: Standing | None
) -> list[KeyPath]:
    """Return the keys of a group's configuration that go if the next file has no table for it.

    `standing` says how the group compares with the declaration, and is None if that lacks it.
    """
    record = view.read_record(str(group))
    if standing is not None:
        # An unfinished or rolled back change leaves the group with the keys of an earlier file.
        is_behind = standing in (Standing.CHANGING, Standing.UNDONE)
        entries = view.content.entries
        if entries and entries[-1].command in (Command.SET, Command.ROLLBACK, Command.RESTORE):
            is_behind = False  # The keys that this change removes are a user's variables.
        return list_declared_keys(record, is_behind=is_behind)
    # A host reports the services that it manages, also while it has yet to unload them.
    member_ids = {member.sys.member_id for member in view.list_members(group)}
    if not view.is_stopped(group) and any(
        item.member_id in member_ids and group.service not in item.services for item in view.hosts
    ):
        return []  # Its service was loaded by hand, so the values are no longer the file's.
    # An earlier file has removed the service together with its table.
    return list_table_keys(record.current_config, view.host.group_configs.list_stored(group))
