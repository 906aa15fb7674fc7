"""The values from which secrets are planned, and the access that the file wants for each group.

A *reader* is a host, or the key of an AWS role, for which a secret is encrypted. A group's readers
are those of the roles in its [secret] tables, or else those of its service's roles. A role that a
host only claims gives it no access. Readers are identified by their IDs.

A host *claims* a role with `--role` or an EC2 tag, which nothing verifies. An AWS instance instead
proves its role with the *role key* that the role's instances share, or is admitted by *reader
rules*, which name its IAM role.

A secret's *keys* are the configuration keys that share its value, and a value's *stamp* is the time
at which it was set. In a *locked* ring, changes need an operator's signature, and an instance may
run a group only if it can read the group's *permit* secret.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from stead.files.aws_roles import AwsRole
from stead.files.completed_fleet import CompletedFleet
from stead.files.fleet_file import SecretKey
from stead.plan.placement import list_pinned
from stead.plan.present_secret_versions import name_present_value
from stead.plan.ring_state import RingState
from supervisor.fleet.core.backup_rules import is_key_group
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.planning_messages import GroupFacts, SecretFacts
from supervisor.fleet.secrets.rules import RULE_START, RULES_HEADER
from supervisor.model.secrets.versions import split_name
from supervisor.ring.lock.core.trust import PERMIT_SECRET


class Inputs(Struct, frozen=True, kw_only=True):
    """Everything that the planning of secrets depends on."""

    fleet: CompletedFleet
    declaration: Declaration  # The declaration that the command will publish.
    state: RingState
    sockets: frozenset[str] = frozenset()  # The members whose control sockets the command can use.
    verified_hosts: frozenset[str] = frozenset()  # The keys of [hosts] that SSH has identified.
    supplied_secrets: frozenset[str] = frozenset()  # The secrets whose variables are set.
    rotated_secrets: tuple[str, ...] = ()

    def find_secret(self, key: SecretKey) -> SecretFacts | None:
        """Return the value that a key has before this apply."""
        name = name_present_value(self.state, key.group, key.key)
        return self.state.get_group(key.group).secrets.get(name)

    def find_version(self, key: SecretKey) -> SecretFacts | None:
        """Return the value of the version that a key names."""
        return self.state.get_group(key.group).secrets.get(key.stored_name)

    def replaces_value(self, name: str) -> bool:
        """Return whether a secret is rotated, and has a value to replace."""
        keys = self.fleet.secrets[name].keys if name in self.rotated_secrets else ()
        return any(map(self.find_secret, keys))

    def restores_value(self, name: str) -> bool:
        """Return whether a secret returns to an earlier value, as in a rollback."""
        keys = self.fleet.secrets[name].keys
        pairs = [(self.find_secret(key), self.find_version(key)) for key in keys]
        return any(
            present and wanted and present.stamp != wanted.stamp for present, wanted in pairs
        )

    def is_in_use(self, key: SecretKey) -> bool:
        """Return whether a stored configuration or the published declaration refers to a key."""
        secret = self.find_secret(key)
        is_declared = str(key) in self.state.fleet.declaration.secret_names
        return is_declared or (secret is not None and secret.is_used)

    def is_lost(self, key: SecretKey, *, is_rotated: bool = False) -> bool:
        """Return whether a key's value is stored, but no host that the file wants can obtain it."""
        if (secret := self.find_secret(key)) is None:
            return False
        has_aws_role = any(role in self.fleet.aws_roles for role in key.roles)
        if has_aws_role and not is_rotated:
            return False  # A new instance may restore it from a snapshot or with its role's key.
        if any(map(self.state.is_reachable, secret.readers)):
            return False
        expected = list_pinned(self.declaration) | self.state.list_role_keys(key.roles)
        return expected.isdisjoint(secret.readers)

    def choose_contact(self, member_ids: Iterable[str]) -> str | None:
        """Return the reachable member that is easiest to send a request to, if there is one."""

        def rank(member_id: str) -> tuple[bool, bool]:
            return member_id in self.sockets, member_id == self.state.facts.member_id

        return max(sorted(filter(self.state.is_reachable, member_ids)), key=rank, default=None)


class GroupAccess(Struct, frozen=True, kw_only=True):
    """The access that the file wants for one group, next to the group's present `facts`.

    Attributes:
        declared_keys: The names of the present and the next values of the file's keys.
        hosts: The listed hosts that have one of the roles and are in the ring.
        role_keys: The keys of the AWS roles among the roles.
        instances: The members that have proved that they have one of those keys.
        rules: The reader rules that admit the AWS roles. They are empty if there is no such role,
            or if the file declares neither a secret nor a permit for the group.
        keeper: The host that writes the rules, and passes new values on to the instances. It is
            None if no rules are needed, as in a ring with role keys.
    """

    group: str
    roles: tuple[str, ...]
    facts: GroupFacts
    declared_keys: frozenset[str]
    hosts: frozenset[str]
    aws_roles: tuple[AwsRole, ...]
    role_keys: frozenset[str]
    instances: frozenset[str]
    rules: str
    keeper: str | None

    def list_first_readers(self) -> frozenset[str]:
        """Return the readers of a value that is stored for the first time."""
        keepers = [self.keeper] if self.keeper else []
        return self.hosts.union(self.role_keys, self.instances, keepers)


def render_rule(role: AwsRole) -> str:
    return f'{RULE_START}account = "{role.account}"\nrole = "{role.iam_role}"\n'


def list_access(inputs: Inputs) -> dict[str, GroupAccess]:
    """Return the access for each group that has a service or a secret in the file."""
    declared_keys: dict[str, set[str]] = {}
    for key in inputs.fleet.secret_keys:
        names = key.stored_name, name_present_value(inputs.state, key.group, key.key)
        declared_keys.setdefault(key.group, set()).update(names)
    return {
        group: _build_access(inputs, group, roles, frozenset(declared_keys.get(group, ())))
        for group, roles in inputs.fleet.reader_roles.items()
    }


def _omit_former_locations(
    facts: GroupFacts, declared_keys: frozenset[str], readers: frozenset[str]
) -> GroupFacts:
    """Omit the secrets of former backup locations that only the service's former hosts read."""
    secrets = {
        key: secret
        for key, secret in facts.secrets.items()
        if key in declared_keys or key == PERMIT_SECRET or not readers.isdisjoint(secret.readers)
    }
    return replace(facts, secrets=secrets)


def _omit_lost_versions(inputs: Inputs, group: str, facts: GroupFacts) -> GroupFacts:
    """Omit the values that the file has left for another version, if no host can pass them on."""
    wanted = {key.key: key.stored_name for key in inputs.fleet.secret_keys if key.group == group}
    secrets = {
        name: secret
        for name, secret in facts.secrets.items()
        if wanted.get(split_name(name)[0], name) == name
        or any(map(inputs.state.is_reachable, secret.readers))
    }
    return replace(facts, secrets=secrets)


def _build_access(
    inputs: Inputs, group: str, roles: tuple[str, ...], declared_keys: frozenset[str]
) -> GroupAccess:
    state, fleet = inputs.state, inputs.fleet
    hosts = frozenset(list_pinned(inputs.declaration, roles) & state.members.keys())
    aws_roles = tuple(fleet.aws_roles[role] for role in sorted(roles) if role in fleet.aws_roles)
    rules = ""
    # In a locked ring, instances need rules for the group's permit, even if it has no secret.
    if aws_roles and (declared_keys or state.facts.is_locked):
        rules = RULES_HEADER + "".join(map(render_rule, aws_roles))
    keeper = None
    if rules and not state.facts.has_role_key:
        candidates = filter(state.is_reachable, hosts & inputs.sockets)
        keeper = min(candidates, default=state.facts.member_id)
    facts = _omit_lost_versions(inputs, group, state.get_group(group))
    role_keys = frozenset(state.list_role_keys(roles))
    # Such a group is no service. It only holds the key and the credentials for one service's
    # backups.
    if is_key_group(group):
        facts = _omit_former_locations(facts, declared_keys, hosts | role_keys)
    return GroupAccess(
        group=group,
        roles=roles,
        facts=facts,
        declared_keys=declared_keys,
        hosts=hosts,
        aws_roles=aws_roles,
        role_keys=role_keys,
        instances=frozenset(state.list_instances(roles)),
        rules=rules,
        keeper=keeper,
    )
