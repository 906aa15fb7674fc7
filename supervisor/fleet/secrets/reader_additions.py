"""Add the readers to which an operator has consented, once the declaration gives them a role.

Any token can publish a declaration, so that alone must not make a host a reader. `stead apply` also
leaves a *consent* on the disk of a present reader, which then encrypts the secrets for the hosts
that both name. The consent covers only what existed when it was given: the values with its
*stamps*, the times at which they were set, and the rows in the group's table of removed readers.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from steadlib.errors import ConflictError
from supervisor.api.commands.configuration import config_secret
from supervisor.api.host import Host
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.secrets.reader_consents import Consent
from supervisor.fleet.secrets.rules import list_entitled_hosts
from supervisor.gossip.keys.identity import member_id
from supervisor.model.secrets import removed_readers, sealed
from supervisor.model.secrets.restrictions import may_read
from supervisor.ring.admission.secret_permits import find_terminated_readers


async def add_readers(host: Host, consent: Consent, declarations: Iterable[Declaration]) -> None:
    """Carry out the part of a consent that a declaration confirms. This can be repeated."""
    group = consent.group
    entitled = list_entitled_hosts(declarations, group)
    confirmed = [key for key in consent.public_keys if member_id(key).hex() in entitled]
    if not confirmed:
        return
    if not host.records.is_locked:  # In a locked ring, `stead apply` signs these rows.
        rows = removed_readers.build_undo_rows(host.records, group, confirmed)
        consented_rows = {row: state for row, state in rows.items() if row in consent.removals}
        await host.ring.add_rows(removed_readers.make_table_key(group), consented_rows)
    new_readers = set(confirmed) - removed_readers.get_removed_readers(host.records, group)
    for name, stamp in consent.stamps.items():
        try:
            await _share_secret(host, group, name, stamp, new_readers)
        except ConflictError:
            continue  # The secret has just changed, which starts another attempt.


async def _share_secret(
    host: Host, group: str, name: str, stamp: float, readers: Collection[sealed.PublicKey]
) -> None:
    secret = sealed.get_stored_secret(host.records, group, name)
    own_key = host.ring.identity.key
    if secret is None or secret.at != stamp or own_key.public_key not in secret.readers:
        return
    added = [
        reader
        for reader in readers
        if reader not in secret.readers and may_read(host.records, group, name, reader)
    ]
    if not added:
        return
    shared = sealed.change_readers(
        secret,
        group,
        name,
        own_key,
        add=added,
        gone=find_terminated_readers(host.ring, group),
        # An operator has signed the encrypted value, so a locked ring must keep it as it is.
        keeps_data_key=host.records.is_locked,
    )
    revision = config_secret.get_revision(host, group, name)
    # This write is no request, so that it yields to a concurrent new value.
    await config_secret.put_secret(host, group, name, shared, expect=revision, requested=False)
    names = ", ".join(config_secret.format_readers(host, added))
    host.journal.write("config", group, f"secret {name} shared with {names}, which has the role")
