"""Take removed hosts out of a fleet's ring, and replace the keys that they know."""

from __future__ import annotations

from collections.abc import Sequence

from stead.fleet.ssh.connections import Connections
from stead.fleet.ssh.operations import ReplaceDepotToken
from steadlib.cli.console import warn
from steadlib.errors import SteadError, UnavailableError
from steadlib.listing import summarize_names
from supervisor.features.expulsion.messages import ExpelMember
from supervisor.features.fleet.core.depot_access import find_declared_depot_host
from supervisor.features.fleet.messages import GetFleet
from supervisor.model.messages.ring import DepartRing


def remove_members(connections: Connections, member_ids: Sequence[str]) -> None:
    """Take members out of the ring, and replace the ring key and the depot's token."""
    connections.choose_contact(connections.fleet.ssh_hosts)
    for member_id in member_ids:
        request = DepartRing(member=member_id, reason="it was removed from the fleet")
        connections.open_contact().send(request)
    if connections.fleet.aws_roles:
        warn(
            "the ring key is not replaced, because new instances get it from AWS; next: if you no "
            'longer trust the hosts, follow "Expel a host" in docs/reference/ring.md'
        )
        _replace_depot_token(connections)
        return
    try:
        _expel_members(connections, member_ids)
    finally:
        _replace_depot_token(connections)  # `stead ring expel` cannot make up for this step.


def _replace_depot_token(connections: Connections) -> None:
    declaration = connections.open_contact().send(GetFleet()).declaration
    entry = find_declared_depot_host(declaration)
    if entry in connections.logins and connections.survey(entry).has_private_depot:
        connections.open_member(entry).call(ReplaceDepotToken(declaration.depot_url))


def _expel_members(connections: Connections, member_ids: Sequence[str]) -> None:
    contact = connections.open_contact()
    for index, member_id in enumerate(member_ids):
        commands = [f"stead ring expel --keep-tokens {other}" for other in member_ids[index:]]
        try:
            reply = contact.send(ExpelMember(member=member_id, keeps_tokens=True))
            if secrets := sorted({f"{item.group}:{item.key}" for item in reply.secrets}):
                warn(
                    f"{reply.name} could read {summarize_names(secrets)}; next: if it may be "
                    "compromised, replace each secret with stead apply --rotate NAME"
                )
            if reply.waiting_for:
                cause = f"did not confirm the ring key that locks {reply.name} out"
                raise UnavailableError(summarize_names(reply.waiting_for), cause)
        except SteadError as error:
            error.next = "; then ".join(filter(None, [error.next, *commands]))
            raise
