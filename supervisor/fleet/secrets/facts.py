"""Describe a group's stored secrets without their values.

From these facts, `stead apply` plans which secrets to store, pass on or rotate.

- A secret is stored under a key of the group's configuration, such as `db.password`.
- Its *readers* are the hosts, and the AWS roles, for whose public keys it is encrypted. An
  *admitted* reader was added by a rule for AWS instances, and not by an operator.
- A certificate is *restricted* if an operator has chosen its readers, so they follow no role.
- One secret of the fleet file can be stored under several keys. A command gives them all the same
  time stamp, so different stamps mean that their values may differ.
"""

from __future__ import annotations

from hart.config.secret_reference import references
from supervisor.api.commands.configuration.config_change import read_table_or_empty
from supervisor.api.host import Host
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.document import read_document
from supervisor.fleet.planning_messages import SecretFacts
from supervisor.fleet.secrets import obsolete_values
from supervisor.gossip.keys.identity import member_id
from supervisor.model.secrets import removed_readers, sealed
from supervisor.model.secrets.restrictions import is_restricted
from supervisor.model.spec.spec import ServiceGroup


def inspect_secrets(host: Host, group: ServiceGroup) -> dict[str, SecretFacts]:
    """Return the facts of each secret by its configuration key."""
    used_secrets = {
        reference.name
        for document in host.group_configs.list_stored(group)
        for reference in references(read_table_or_empty(document, group)).values()
    }
    secrets = {
        name: secret
        for name in sealed.list_secret_names(host.records, str(group))
        if (secret := sealed.get_stored_secret(host.records, str(group), name))
    }
    return {
        name: SecretFacts(
            readers=sorted(reader.hex() for reader in secret.get_reader_ids()),
            admitted=[member_id(reader).hex() for reader in secret.list_admitted()],
            stamp=secret.at,
            is_used=f"{group}/{name}" in used_secrets,
            is_restricted=is_restricted(name, secrets),
            is_exposed=secret.is_exposed,
        )
        for name, secret in secrets.items()
    }


def list_obsolete(host: Host, group: str, declaration: Declaration) -> list[str]:
    secrets = inspect_secrets(host, ServiceGroup.parse(group))
    configs = host.group_configs.list_stored(ServiceGroup.parse(group))
    oldest_at = min((document.applied_at for document in configs), default=0.0)
    history = read_document(host.records, declaration.owner).content.entries
    of_variables = obsolete_values.list_obsolete_variables(
        declaration, group, secrets, oldest_at, history
    )
    return sorted({*obsolete_values.list_obsolete(declaration, group, secrets), *of_variables})


def find_stored_name(host: Host, declaration: Declaration, group: str, key: str) -> str:
    """Return the name of the value to use for a key that no configuration refers to."""
    declared = declaration.name_stored_secret(group, key)
    by_hand_at, declared_at = (
        sealed.read_stamp(host.records, f"{group}/{name}") for name in (key, declared)
    )
    return key if by_hand_at > declared_at else declared


def list_excluded(host: Host, group: str) -> list[str]:
    """Return the IDs of the hosts and role keys whose removal as readers is recorded."""
    readers = removed_readers.get_removed_readers(host.records, group)
    return sorted(member_id(reader).hex() for reader in readers)


def list_reader_keys(host: Host) -> dict[str, str]:
    """Return the hexadecimal public key of every reader in the ring, by its ID."""
    keys = {key for *_, secret in sealed.iter_secrets(host.records) for key in secret.readers}
    return {member_id(key).hex(): key.hex() for key in sorted(keys)}
