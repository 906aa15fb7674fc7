"""Take hosts that have left a fleet's file out of its ring, and replace the keys that they know.

plan/leaving_hosts.py decides which ones `stead apply` takes out. A host is named by its *entry* in
[hosts], such as `root@web1`, and in the ring by its member ID.

The *contact* is the host that receives the requests for the whole ring. In a fleet with AWS roles,
`store_ring_key` stores the ring key where new instances find it.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import ExitStack, suppress

from stead.hosts.fleet_operations import ReplaceDepotToken
from stead.hosts.operations import ExportRingKey
from stead.plan import leaving_hosts
from stead.plan.plan_steps import ExpelHosts
from stead.targets.cloud import RingKeyCopy
from stead.targets.ssh import teardown
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.earlier_hosts import list_earlier_hosts
from steadlib.cli.console import say
from steadlib.errors import NotFoundError, SteadError, UnavailableError
from steadlib.listing import summarize_names
from supervisor.features.expulsion.messages import ExpelMember
from supervisor.fleet.core.depot_access import find_declared_depot_host
from supervisor.model.messages.access import GetJoinRules
from supervisor.model.messages.ring import DepartRing


def expel_idle_hosts(
    connections: Connections, step: ExpelHosts, store_ring_key: RingKeyCopy | None
) -> None:
    """Stop and expel those of the planned members that are lost, or have unloaded by now."""
    state, planned_ids = connections.read_state(connections.contact), step.member_ids
    member_ids = [
        host.member_id
        for host in leaving_hosts.list_leaving_hosts(state.fleet.declaration, state)
        if host.member_id in planned_ids and not leaving_hosts.list_services(host, state)
    ]
    entries = _find_entries(connections, member_ids)
    stopped_entries = _list_stopped_hosts(connections, step.lost_entries)
    surveys = teardown.survey_hosts(connections, [*entries.values(), *stopped_entries])
    teardown.stop_hosts(connections, list(surveys), purge=False, leaves_ring=True)
    lost_ids = leaving_hosts.list_lost_hosts(state.fleet.declaration, state)
    lost_ids = [member_id for member_id in lost_ids if member_id in planned_ids]
    expel_members(connections, [*member_ids, *lost_ids], store_ring_key)
    stopped = {key for key, entry in entries.items() if entry not in connections.failures}
    uncleaned = filter(connections.failures.__contains__, stopped_entries)
    if names := [*state.name_members(set(member_ids) - stopped), *uncleaned]:
        raise UnavailableError(
            summarize_names(names),
            "is expelled, but could not be stopped over SSH, and still has copies of secrets; "
            "the rest of the file was applied",
            next="stead host remove USER@HOST, or erase the host's disk",
        )


def _list_stopped_hosts(connections: Connections, entries: Sequence[str]) -> list[str]:
    """Return the ring's hosts that SSH reaches without a supervisor, as after `stead down`."""
    stopped: list[str] = []

    def inspect(entry: str) -> None:
        survey, own = connections.survey(entry), connections.survey(connections.contact)
        if not (survey.runs_supervisor or survey.ring_keys.isdisjoint(own.known_ring_keys)):
            stopped.append(entry)

    connections.add_former_hosts(entries)
    connections.try_each(inspect, entries, is_quiet=True)
    return sorted(stopped)


def _find_entries(connections: Connections, member_ids: Collection[str]) -> dict[str, str]:
    """Return the entries that still lead to these members, by member ID."""
    entries: dict[str, str] = {}

    def identify(entry: str) -> None:
        if (member_id := connections.open_member(entry).member_id) in member_ids:
            entries[member_id] = entry

    declared = connections.former_members
    candidates = {declared[member_id] for member_id in member_ids if member_id in declared}
    if not declared.keys() >= set(member_ids):  # An earlier revision has dropped a line.
        candidates.update(list_earlier_hosts(connections.fleet), connections.former_logins)
        candidates.difference_update(connections.fleet.hosts)
        connections.add_former_hosts(candidates)
    connections.try_each(identify, sorted(candidates), is_quiet=True)
    return entries


def update_key_copy(connections: Connections, store_ring_key: RingKeyCopy | None) -> None:
    """Store the ring key for new AWS instances. Before an expulsion, this tests the access."""
    if store_ring_key is None:
        return
    contact, survey = connections.open_contact(), connections.survey(connections.contact)
    store_ring_key(
        connections.fleet,
        contact.call(ExportRingKey(connections.fleet.name)).decode(),
        known_keys=survey.known_ring_keys,
        has_join_rules=bool(contact.send(GetJoinRules()).text.strip()),
    )


def expel_members(
    connections: Connections, member_ids: Sequence[str], store_ring_key: RingKeyCopy | None
) -> None:
    """Take members out of the ring, and replace the ring key and the depot's token."""
    if not member_ids:
        return
    for member_id in member_ids:
        request = DepartRing(member=member_id, reason="it was removed from the fleet")
        with suppress(NotFoundError):  # The ring forgets a member that has long been switched off.
            connections.open_contact().send(request)
    # `stead ring expel` cannot make up for the later steps, so they also follow a failure.
    with ExitStack() as later_steps:
        later_steps.callback(_replace_depot_token, connections)
        later_steps.callback(update_key_copy, connections, store_ring_key)
        _replace_ring_key(connections, member_ids)


def _replace_depot_token(connections: Connections) -> None:
    declaration = connections.read_fleet(connections.contact).declaration
    entry = find_declared_depot_host(declaration)
    if entry in connections.logins and connections.survey(entry).has_private_depot:
        connections.open_member(entry).call(ReplaceDepotToken(declaration.depot_url))


def _replace_ring_key(connections: Connections, member_ids: Sequence[str]) -> None:
    contact = connections.open_contact()
    for index, member_id in enumerate(member_ids):
        commands = [f"stead ring expel --keep-tokens {other}" for other in member_ids[index:]]
        try:
            reply = contact.send(ExpelMember(member=member_id, keeps_tokens=True))
            if reply.waiting_for:
                cause = f"did not confirm the ring key that locks {reply.name} out"
                raise UnavailableError(summarize_names(reply.waiting_for), cause)
        except SteadError as error:
            error.next = "; then ".join(filter(None, [error.next, *commands]))
            raise
        say(f"expelled {reply.name}, and replaced the ring key")
