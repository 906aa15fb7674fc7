"""Handle `stead ring expel`, which locks a host out of the ring (see gossip/keys/expulsion.py).

The general rules in table.py apply. Every step can be repeated, so an interrupted command can be
run again.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from typing import Final

from hart.runtime.backing_services import BACKING_SERVICES
from steadlib.errors import ConflictError, NotFoundError
from supervisor.api import permits
from supervisor.api.backing_services.sharing import get_backing_group
from supervisor.api.commands.configuration.config import format_author
from supervisor.api.commands.configuration.config_secret import find_rotation_command
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.rings import ring_key, ring_token, sup_token
from supervisor.api.commands.rings.revocation import wait_for_members
from supervisor.api.commands.rings.ring_key import replace_keys
from supervisor.api.host import Host
from supervisor.base.control import progress
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.progress import reporting_published
from supervisor.certificates.core import documents
from supervisor.features.expulsion.messages import ExpelMember, ExposedSecret, MemberExpelled
from supervisor.gossip.engine.core.record_exchange import has_left
from supervisor.gossip.keys import key_rotation
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.messages import MemberId
from supervisor.gossip.record_types import departed_key
from supervisor.model.groups.member_versions import require_supported_members
from supervisor.model.secrets import removed_readers, sealed
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.lock.core.trust import PERMIT_SECRET
from supervisor.ring.lookup import find_member

MEMBER_ID_PATTERN: Final = re.compile(r"[0-9a-f]{32}")


@handler()
async def expel(host: Host, request: ExpelMember, say: ProgressCallback) -> MemberExpelled:
    """Replace the ring key with one that the member cannot obtain."""
    ring = host.ring
    member, name = find_target(host, request.member)
    require_expellable(host, member, name)
    secrets = list(list_exposed_secrets(host, member))
    announce_losses(host, request, member, name, say)
    # This one write locks the member out and invalidates the tokens. The rest only cleans up.
    key = await replace_keys(host, expelled=[member], revokes_access=not request.keeps_tokens)
    host.journal.write("ring", f"member {name}", "expelled", by=format_author(host, request))
    with reporting_published(f"{name} has been expelled", say):
        if not request.keeps_tokens:
            await ring_token.revoke_join_access(host)
            await sup_token.update_tokens(host, dict)
        await remove_from_readers(host, member)
        if ring.members.get(member) is not None:
            await ring.remove_member(member, "expelled by an operator")
        await permits.withdraw_permits(host, member)

    def list_pending() -> list[MemberId]:
        live = [other for other in ring_key.list_live_members(host) if other != member]
        return key_rotation.find_members_without_key(key.id, ring_key.get_key_usage(host), live)

    live_before = set(ring_key.list_live_members(host)) - {member}
    wait_s = ring_key.RING_KEYS_WAIT_S if request.wait_s is None else request.wait_s
    await wait_for_members(host, list_pending, wait_s)
    # A host that forwards this command needs the new key before it can receive more output.
    if host.settings.auto_scaling or host.settings.ring_snapshot:
        say(
            progress.warning(
                "new instances and snapshots need the new key; if it comes from Parameter Store, "
                f"revoke the AWS credentials of {name}, and then store the output of "
                f"`stead ring key export {ring.name}` in the parameter"
            )
        )
    if host.settings.role_key:
        page = "docs/reference/ring-snapshots.md#replace-a-role-key"
        say(progress.warning(f"if {name} had a role key, replace that too, as in {page}"))
    unconfirmed = key_rotation.find_members_without_key(
        key.id, ring_key.get_key_usage(host), live_before
    )
    absent = ring.absent_members.select_eligible(ring_key.get_current_keys(host))
    return MemberExpelled(
        member=member.hex(),
        name=name,
        key=key.id.hex(),
        members=ring_key.get_member_names(host, live_before.difference(unconfirmed)),
        waiting_for=ring_key.get_member_names(host, unconfirmed),
        absent=sorted(row.name for row in absent.values()),
        secrets=secrets,
    )


def announce_losses(
    host: Host, request: ExpelMember, member: MemberId, name: str, say: ProgressCallback
) -> None:
    """Say what the expulsion takes away. None of it is a reason to leave a stolen host in place."""
    if not request.keeps_tokens:
        say("revoking all operator tokens, join tokens and join rules")
    permits.announce_withdrawal(host, member, name, say)
    others = set(ring_key.list_live_members(host)) - {member}
    for group, secret_name, _, secret in sealed.iter_secrets(host.records):
        readers = secret.get_reader_ids()
        if secret_name == PERMIT_SECRET and member in readers and not readers & others:
            say(
                progress.warning(
                    f"no other running host can admit new hosts to {group}; next: "
                    f"stead config secret-readers {group} --rules FILE"
                )
            )


def find_target(host: Host, query: str) -> tuple[MemberId, str]:
    """Return the ID and name of a member, which the member table may have forgotten."""
    try:
        member = find_member(host.ring, query)
    except NotFoundError:
        absent = host.ring.absent_members.by_id.values()
        matches = [row for row in absent if query in (row.name, row.id.hex())]
        if len(matches) == 1:
            return matches[0].id, matches[0].name
        if MEMBER_ID_PATTERN.fullmatch(query):
            return bytes.fromhex(query), query[:8]
        raise
    return member.id, member.display_name


def require_expellable(host: Host, member: MemberId, name: str) -> None:
    ring = host.ring
    if member == ring.identity.key.id or ring.departure_reason:
        raise ConflictError(
            f"member {name}",
            "cannot be expelled from this host, because this host would not remain in the ring",
            next="run the command on another member",
        )
    remaining = [
        other
        for other in ring.members
        if other.id != member
        and not has_left(host.records.get(departed_key(other.id)), other.generation)
    ]
    try:
        require_supported_members(host.records, remaining)  # All of them must fetch the new key.
    except ConflictError as error:
        error.next = f"{error.next}; if that host is lost: stead ring depart HOST"
        raise


async def remove_from_readers(host: Host, member: MemberId) -> None:
    """Record the member's removal from the readers of each group. A reader carries it out."""
    public_keys = {
        group: public_key
        for group, _, _, secret in sealed.iter_secrets(host.records)
        for public_key in secret.readers
        if member_id(public_key) == member
    }
    for group, public_key in public_keys.items():
        rows = removed_readers.build_removal_rows([public_key])
        await host.ring.add_rows(removed_readers.make_table_key(group), rows)


def list_exposed_secrets(host: Host, member: MemberId) -> Iterator[ExposedSecret]:
    """Yield the secrets that the member can read or could read before it was removed."""
    exposed = [
        (group, name)
        for group, name, _, secret in sealed.iter_secrets(host.records)
        if member in secret.get_reader_ids()
        or member in map(member_id, removed_readers.get_removed_readers(host.records, group))
    ]
    # A generated password is stored twice: for the application and for its backing service.
    copies: dict[tuple[str, str], list[tuple[str, str]]] = {}
    for group, name in exposed:
        service = BACKING_SERVICES.get(name.removesuffix(".password"))
        if service is not None and service.password_key:
            copy = (
                str(get_backing_group(ServiceGroup.parse(group), service)),
                service.password_key,
            )
            if sealed.get_stored_secret(host.records, *copy) is not None:
                copies[group, name] = copies[copy] = [copy, (group, name)]
    for group, name in exposed:
        domain = next(iter(documents.iter_certificate_names([name])), "")
        request = documents.read_request(host.records.get(documents.request_key(group, domain)))
        is_issued = request is not None and not request.is_uploaded
        command = documents.find_managing_command(host.records, group, name)
        command = command or find_rotation_command(host, group, name)
        if is_issued:
            command = shlex.join(["stead", "certificate", "renew", group, domain])
        yield ExposedSecret(
            group=group,
            key=name,
            password_copies=copies.get((group, name), []),
            domain=domain if is_issued else "",
            next=command or f"stead config apply --secret {group} {name} --revoke-old",
        )
