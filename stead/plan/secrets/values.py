"""Plan a value for each key of the file that lacks one.

- A key lacks a value if none is stored, or if it is *lost*: none of its readers is reachable or
  still listed in the file. A listed host that is unreachable may return, so its value is kept.
- Such a key gets a copy of the value that another key of its secret has, or had before a rename.
  That needs the control socket of a reader. Otherwise, the value comes from a backup or from the
  operator.
- A key that returns to a secret after a rotation counts as lacking a value.
- A value is generated only if the secret has none, not even as plain text in a configuration.
- A value that is in use gives way to another only if it is lost, and that needs confirmation.
- A stored value that nothing has ever used is left over from an interrupted command. It is
  abandoned if the secret's keys would otherwise differ.

A secret's *keys* are the configuration keys that share its value, such as `db.default:password` and
`web.default:db.password`. If the file adds the second one, it gets a copy of the first. A value's
*stamp* is the time at which it was set. A copy keeps it, so equal stamps mean equal values.

A *reader* is a host that can decrypt a value. Each *version* of a value is stored under its own
name, and version 0 has the key's plain name.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from hart.config.layers import get_path
from hart.toml import loads
from stead.files.fleet_file import SecretEntry, SecretKey
from stead.plan.configuration import build_reference
from stead.plan.lines import PlanLine
from stead.plan.present_secret_versions import find_present_version
from stead.plan.secrets.actions import (
    CopiedValue,
    Destination,
    NewValue,
    Planned,
    StoreValue,
    combine,
)
from stead.plan.secrets.inputs import GroupAccess, Inputs
from stead.plan.secrets.reader_identities import check_identities
from steadlib.errors import SteadError, UnavailableError
from supervisor.fleet.planning_messages import SecretFacts
from supervisor.model.secrets.webhook import SECRETS_GROUP
from supervisor.ring.lock.core.trust import PERMIT_SECRET


class ValuePlanner:
    """The planner of values. It indexes its inputs once, so that each secret costs the same."""

    def __init__(self, inputs: Inputs, access: Mapping[str, GroupAccess]) -> None:
        self._inputs = inputs
        self._access = access
        self._locations = set(map(str, inputs.fleet.secret_keys))
        self._configs = {
            group: loads(item.facts.config or "", thing=f"the configuration of {group}")
            for group, item in access.items()
        }
        self._published_groups = {
            group: inputs.state.get_declared_group(group.partition(".")[0]) or group
            for group in access
        }
        # The groups and keys that the published declaration has for each secret's name.
        self._published_keys: dict[str, list[tuple[str, str]]] = {}
        for location, name in inputs.state.fleet.declaration.secret_names.items():
            group, _, key = location.partition(":")
            self._published_keys.setdefault(name, []).append((group, key))

    def plan(self, secrets: Mapping[str, SecretEntry]) -> Planned[StoreValue]:
        """Plan the secrets that keep their value or get their first one."""
        kept = (name for name in secrets if not self._inputs.replaces_value(name))
        return combine(self._plan_secret(name, secrets[name]) for name in kept)

    def is_lost(self, name: str, key: SecretKey) -> bool:
        return self._inputs.is_lost(key, is_rotated=name in self._inputs.rotated_secrets)

    def list_lacking_keys(self, name: str, secret: SecretEntry) -> list[SecretKey]:
        """Return the keys that cannot keep their present value."""
        stored, used = self._read_keys(name, secret)
        lacking = [key for key in secret.keys if key not in stored]
        lacking += [key for key in stored if self._needs_replacement(name, key)]
        # An interrupted command has stored these. Without a source, they get the new value too.
        leftovers = [key for key in stored if key not in used and key not in lacking]
        leftovers_differ = len({stored[key].stamp for key in leftovers}) > 1
        has_source = not all(self.is_lost(name, key) for key in used)
        if not has_source and (lacking or leftovers_differ):
            lacking += leftovers
        return lacking

    def is_first_name_free(self, key: SecretKey) -> bool:
        """Return whether a value under the name of version 0 would replace and change nothing."""
        state, first = self._inputs.state, replace(key, version=0)
        if key.version or self._inputs.find_version(first) is not None:
            return False
        is_running = bool(state.get_group(key.group).members)
        is_awaited = is_running and self._get_setting(key) == build_reference(first)
        is_published = str(key) in state.fleet.declaration.secret_names
        # The hosts use a webhook of that name as soon as it exists.
        return not (is_awaited or is_published or key.group == SECRETS_GROUP)

    def _read_keys(
        self, name: str, secret: SecretEntry
    ) -> tuple[dict[SecretKey, SecretFacts], list[SecretKey]]:
        """Return a secret's keys that have its value, and its present and former keys in use."""
        inputs = self._inputs
        keys = [key for key in secret.keys if str(key) not in secret.overwritten]
        stored = {key: facts for key in keys if (facts := inputs.find_secret(key))}
        former = [key for key in self._list_former_keys(name, secret) if inputs.find_secret(key)]
        for key in self._list_outdated_keys(name, stored, former):
            del stored[key]
        return stored, [key for key in (*stored, *former) if inputs.is_in_use(key)]

    def _plan_secret(self, name: str, secret: SecretEntry) -> Planned[StoreValue]:
        """Plan the values for one secret's keys."""
        lacking = self.list_lacking_keys(name, secret)
        # A permit secret has no meaningful value: an AWS instance that can read it may run the
        # group.
        is_permit = secret.keys[0].key == PERMIT_SECRET
        if not secret.is_for_backups and not is_permit:  # A rollback may have chosen a stored one.
            lacking = [key for key in lacking if self._inputs.find_version(key) is None]
        if not lacking:
            return Planned()
        _, used = self._read_keys(name, secret)
        sources = [key for key in used if not self.is_lost(name, key)]  # These can be copied.
        value = self._choose_value(name, secret, lacking, sources)
        is_same_value = isinstance(value, NewValue) and value.is_known
        discards_value = bool(used) and not sources and not is_same_value
        action = self._build_action(name, value, lacking, discards_value=discards_value)
        return Planned(
            actions=(replace(action, takes_effect=is_permit),),
            obstacles=self._list_obstacles(name, value, lacking),
        )

    def _list_outdated_keys(
        self, name: str, stored: Mapping[SecretKey, SecretFacts], former: Sequence[SecretKey]
    ) -> list[SecretKey]:
        """Return the keys that come back to a secret whose value has changed without them.

        Such a key was removed from the file before a rotation, and still stores the older value.
        """
        inputs, published = self._inputs, self._inputs.state.fleet.declaration.secret_names
        stamps = [
            facts.stamp
            for key in (*stored, *former)
            if str(key) in published and not self.is_lost(name, key)
            if (facts := inputs.find_secret(key))
        ]
        return [
            key
            for key, facts in stored.items()
            if str(key) not in published and stamps and facts.stamp < min(stamps)
            if not self._is_set_by_hand(key)
        ]

    def _is_set_by_hand(self, key: SecretKey) -> bool:
        """Return whether the group's configuration has this key, but not from a fleet file."""
        file_keys = self._inputs.state.get_group(key.group).file_keys
        return bool(self._get_setting(key)) and key.key.split(".") not in file_keys

    def _needs_replacement(self, name: str, key: SecretKey) -> bool:
        return bool(self._access[key.group].hosts) and self.is_lost(name, key)

    def _list_former_keys(self, name: str, secret: SecretEntry) -> list[SecretKey]:
        """Return the keys that a secret had before a key, a group or a service was renamed."""
        candidates = [
            replace(secret.keys[0], group=group, key=path)
            for group, path in self._published_keys.get(name, [])
            if not secret.is_for_backups or path == secret.keys[0].key
        ]
        candidates += [replace(key, group=self._published_groups[key.group]) for key in secret.keys]
        by_location = {str(key): key for key in candidates}
        return [
            key
            for location, key in by_location.items()
            if location not in self._locations and key not in secret.keys
        ]

    def _choose_value(
        self,
        name: str,
        secret: SecretEntry,
        keys: Sequence[SecretKey],
        sources: Sequence[SecretKey],
    ) -> NewValue | CopiedValue:
        """Copy a source if the command reaches a reader's socket, or else plan a new value."""
        inputs = self._inputs
        for source in sources:
            readers = inputs.sockets.intersection(self._list_readers(source))
            if reader := inputs.choose_contact(readers):
                version = find_present_version(inputs.state, source.group, source.key)
                return CopiedValue(source=replace(source, version=version), reader=reader)
        related_keys = (key for key in keys if str(key) not in secret.overwritten)
        has_value = bool(sources) or any(map(self._has_other_value, related_keys))
        may_replace = not has_value or name in inputs.rotated_secrets
        is_replaced = name in inputs.rotated_secrets or name in inputs.supplied_secrets
        is_saved = not sources and inputs.fleet.find_saved_value(name) is not None
        return NewValue(
            name=name,
            first_key=secret.keys[0],
            may_generate=secret.is_generated and may_replace,
            could_be_copied=bool(sources),
            is_known=secret.is_for_backups or (is_saved and not is_replaced),
        )

    def _list_readers(self, key: SecretKey) -> list[str]:
        secret = self._inputs.find_secret(key)
        return secret.readers if secret else []

    def _get_setting(self, key: SecretKey) -> object:
        return get_path(self._configs[key.group], key.key.split("."))

    def _has_other_value(self, key: SecretKey) -> bool:
        """Return whether the key is set in plain text, or from another source of secrets."""
        version = find_present_version(self._inputs.state, key.group, key.key)
        own_references = (build_reference(replace(key, version=item)) for item in (0, version))
        return self._get_setting(key) not in (None, "", *own_references)

    def _build_action(
        self,
        name: str,
        value: NewValue | CopiedValue,
        keys: Sequence[SecretKey],
        *,
        discards_value: bool,
    ) -> StoreValue:
        destinations = tuple(
            Destination(key=key, readers=self._access[key.group].list_first_readers())
            for key in keys
        )
        source, warning = "", ""
        if isinstance(value, CopiedValue):
            source = f"copy {value.source} "
        elif self._inputs.fleet.find_saved_value(name) is not None and value.is_known:
            source = "restore it from a backup "
        elif value.may_generate and name not in self._inputs.supplied_secrets:
            source = "generate a value "
        if discards_value:
            warning = "; the old value is lost with its readers, as is any data encrypted with it"
        groups = dict.fromkeys(key.group.removesuffix(".default") for key in keys)
        readers = {reader for destination in destinations for reader in destination.readers}
        line = PlanLine(
            action="store",
            subject=f"secret {name}",
            reason=f"{source}for {', '.join(map(str, keys))}{warning}",
            shown_reason=f"{source}for {', '.join(groups)}{warning}",
            hosts=self._inputs.state.name_members(readers),
            is_removal=discards_value,
        )
        return StoreValue(line=line, value=value, destinations=destinations)

    def _list_obstacles(
        self, name: str, value: NewValue | CopiedValue, keys: Sequence[SecretKey]
    ) -> tuple[SteadError, ...]:
        groups = [self._access[group] for group in dict.fromkeys(key.group for key in keys)]
        obstacles: list[SteadError] = [
            UnavailableError(
                f"{self._inputs.fleet.source} [secret.{name}]",
                f"no listed host with the role {' or '.join(access.roles)} is in the ring",
                next="list its readers in [hosts], or give the role an aws table",
            )
            for access in groups
            if not access.hosts and not access.aws_roles
        ]
        if isinstance(value, CopiedValue):
            new_readers = {reader for access in groups for reader in access.list_first_readers()}
            new_readers.difference_update(self._list_readers(value.source))
            obstacles += check_identities(self._inputs, f"readers of secret {name}", new_readers)
        return tuple(obstacles)
