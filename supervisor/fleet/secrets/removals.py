"""Remove the readers that have lost their roles, obsolete values, and an undeclared webhook.

A *leaving* reader is a host that the file lists, or once listed, and that has none of the group's
roles. Its removal is *due* once it has unloaded the service (rules.py has the exceptions). This
host only records the removal in the group's table of removed readers. The remaining readers then
encrypt each secret again (see api/conflicts/settler.py).

The webhook is deleted only if its *stamp*, the time at which it was set, is the one that the
declaration has withdrawn. A webhook that an operator has stored since then stays.

Hosts remove nothing while a change may still be rolled back. They also leave two cases to
`stead apply`: a locked ring, where a removal needs an operator's signature, and a group with an AWS
role, whose access depends on rules and keys that are not in the declaration.
"""

from __future__ import annotations

from collections.abc import Iterable

from supervisor.api.commands.configuration import config_secret
from supervisor.api.host import Host
from supervisor.certificates.core.documents import find_staged_version
from supervisor.fleet.core import host_reports
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.document import Document
from supervisor.fleet.core.owner_lookup import iter_documents, list_other_declarations
from supervisor.fleet.core.status_types import FleetHost
from supervisor.fleet.fleet_view import FleetView
from supervisor.fleet.secrets import facts, rules
from supervisor.fleet.secrets.rules import Departure, GroupReaders
from supervisor.fleet.secrets.write_turns import Turns
from supervisor.model.secrets import removed_readers, sealed
from supervisor.model.secrets.restrictions import is_certificate_secret
from supervisor.model.secrets.versions import KEPT_VALUES, split_name
from supervisor.model.secrets.webhook import SECRETS_GROUP, URL_SECRET_NAME
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.permit_secret import has_rules


class Removals:
    """The removals for which this host is waiting.

    The hosts that keep a group's secrets take turns in a fixed order, so that only one writes.
    """

    def __init__(self, host: Host) -> None:
        self._host = host
        self._turns = Turns(host)
        # A cache: an owner's group had no leaving readers with these revisions and secrets.
        self._settled_records: dict[tuple[str, str], object] = {}

    async def step(self, documents: Iterable[Document]) -> bool:
        """Carry out the due removals, and return whether more may become due soon."""
        self._turns.begin_check()
        is_waiting = False
        for document in documents:
            is_waiting |= await self._follow(document)
        return is_waiting

    async def _follow(self, document: Document) -> bool:
        host, declaration = self._host, document.content.declaration
        if host.records.is_locked or FleetView(host, document).has_pending_change:
            return False
        is_waiting = await self._stop_alerts(document)
        own_roles = declaration.list_roles(host.sys.member_id)
        for group, roles in declaration.reader_roles.items():
            has_aws_role = any("aws" in declaration.roles.get(role, {}) for role in roles)
            if not has_aws_role and any(role in own_roles for role in roles):
                is_waiting |= await self._remove_readers(group, document)
            is_waiting |= await self._delete_obsolete(group, document)
        return is_waiting

    async def _delete_obsolete(self, group: str, document: Document) -> bool:
        """Delete a group's obsolete values in this host's turn. Return whether to check again."""
        host, declaration = self._host, document.content.declaration
        names = sealed.list_secret_names(host.records, group)
        if sum(split_name(name)[1] > 0 for name in names) <= KEPT_VALUES:
            return False  # This spares most groups the decoding of their secrets.
        if not (obsolete := facts.list_obsolete(host, group, declaration)):
            return False
        # The group's members also know the older configurations that they still run.
        members = frozenset(member.sys.member_id for member in host.census.members(group))
        writers = members or frozenset(self._list_hosts(document))
        if host.sys.member_id not in writers:
            return False
        if self._turns.is_own_turn(f"values of {group}", writers, document):
            for name in obsolete:
                await host.ring.put(sealed.record_key(group, name), None, expect=None)
            host.journal.write("config", group, f"deleted the old values {', '.join(obsolete)}")
        return True

    async def _remove_readers(self, group: str, document: Document) -> bool:
        """Record a group's due removals in this host's turn. Return whether to check again."""
        host, declaration = self._host, document.content.declaration
        keys = host.records.keys(sealed.make_secret_prefix(group))
        revisions = [item.content.id for item in iter_documents(host.records)]
        records = (revisions, [host.records.get(key) for key in keys])
        if not keys or self._settled_records.get((document.owner, group)) == records:
            return False
        readers = read_group(host, group, declaration)
        if not rules.list_leaving(readers, declaration):
            self._settled_records[document.owner, group] = records
            return False
        hosts = self._list_hosts(document)
        departures = rules.judge_departures(readers, declaration, hosts)
        due = [
            member_id
            for member_id, departure in departures.items()
            # The removal of an excluded reader is already recorded.
            if departure is Departure.DUE and member_id not in readers.excluded
        ]
        if not due:
            return Departure.UNLOADING in departures.values()
        if self._turns.is_own_turn(group, readers.entitled, document):
            public_keys = [config_secret.find_reader(host, group, member_id) for member_id in due]
            rows = removed_readers.build_removal_rows(public_keys)
            await host.ring.add_rows(removed_readers.make_table_key(group), rows)
            names = ", ".join(config_secret.format_readers(host, public_keys))
            host.journal.write("config", group, f"removed the readers without the role: {names}")
        return True

    async def _stop_alerts(self, document: Document) -> bool:
        """Delete a withdrawn webhook in this host's turn. Return whether to check again."""
        host, declaration = self._host, document.content.declaration
        stamp = declaration.withdrawn_webhook_stamp
        # With reader rules, AWS instances read the webhook, which leaves it to `stead apply`.
        if not stamp or has_rules(host.ring, SECRETS_GROUP):
            return False
        url_name = facts.find_stored_name(host, declaration, SECRETS_GROUP, URL_SECRET_NAME)
        webhook = sealed.get_stored_secret(host.records, SECRETS_GROUP, url_name)
        if webhook is None or webhook.at != stamp:
            return False
        senders = frozenset(reader.hex() for reader in webhook.get_reader_ids())
        if host.sys.member_id not in senders:
            return False
        if self._turns.is_own_turn(SECRETS_GROUP, senders, document):
            names = sealed.list_secret_names(host.records, SECRETS_GROUP)
            for name in rules.list_webhook_values(names, url_name):
                # An operator's concurrent write wins over this one, so a new webhook stays.
                await host.ring.put(sealed.record_key(SECRETS_GROUP, name), None, expect=None)
            host.journal.write("config", SECRETS_GROUP, "stopped the alerts, as the fleet declares")
        return True

    def _list_hosts(self, document: Document) -> dict[str, FleetHost]:
        hosts = host_reports.iter_hosts(self._host.records, self._host.ring.members, document)
        return {host.member_id: host for host in hosts}


def _is_declared_certificate(key: str, declaration: Declaration) -> bool:
    staged, version = declaration.staged_authority, find_staged_version(key)
    is_unpublished = bool(version) and (staged is None or version != staged.version)
    return is_certificate_secret(key) and not is_unpublished


def read_group(host: Host, group: str, declaration: Declaration) -> GroupReaders:
    """Describe a group, without the values that a command has stored for its next revision."""
    locations = (location.partition(":") for location in declaration.secret_names)
    declared = {
        declaration.name_stored_secret(group, key) for owner, _, key in locations if owner == group
    }
    secrets = {
        key: secret
        for key, secret in facts.inspect_secrets(host, ServiceGroup.parse(group)).items()
        if secret.is_used or _is_declared_certificate(key, declaration) or key in declared
    }
    declarations = [declaration, *list_other_declarations(host.records, declaration.owner)]
    return GroupReaders(
        group=group,
        secrets=secrets,
        entitled=rules.list_entitled_hosts(declarations, group),
        excluded=frozenset(facts.list_excluded(host, group)),
        members=frozenset(member.sys.member_id for member in host.census.members(group)),
    )
