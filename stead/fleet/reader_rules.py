"""Write the reader rules that give a role's secrets and permits to its verified AWS identity.

Only a reader can pass a secret on, so each group needs a first one, its *keeper*. That is a listed
host of the role, or else the host to which the operator applies the file. No claim affects the
choice. In an unlocked ring, the rules cover only the secrets that their author reads, so the keeper
also writes the rules. Hosts with role keys need neither rules nor a keeper.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from typing import Final

from stead.fleet.aws_roles import AwsRole
from stead.fleet.fleet_file import FleetFile
from stead.fleet.placement import list_pinned
from stead.fleet.ring import Ring, RingState
from stead.fleet.steps import Step
from steadlib.errors import DeniedError, FormatError, SteadError
from steadlib.listing import summarize_names
from supervisor.features.fleet.core.declaration import Declaration
from supervisor.model.messages.config import ChangeSecretReaders

HEADER: Final = "# Written by stead apply from the fleet file.\n"
RULE_START: Final = "[[host]]\n"


def render_rule(role: AwsRole) -> str:
    return f'{RULE_START}account = "{role.account}"\nrole = "{role.iam_role}"\n'


def render_rules(fleet: FleetFile, roles: Iterable[str]) -> str:
    rules = "".join(map(render_rule, filter(None, map(fleet.aws_roles.get, sorted(roles)))))
    return HEADER + rules if rules else ""


def list_entitled_roles(fleet: FleetFile, *, is_locked: bool) -> dict[str, tuple[str, ...]]:
    """Return the roles that need each group's secrets or permit."""
    roles = {key.group: key.roles for key in fleet.secret_keys}
    for name, service in fleet.services.items() if is_locked else ():
        readers = roles.setdefault(str(service.spec.service_group), service.roles)
        if render_rules(fleet, readers) != render_rules(fleet, service.roles):
            raise FormatError(
                f"{fleet.source} [service.{name}]",
                "has other AWS roles than its secrets, but a locked ring grants both together",
                next="remove roles from its [secret] tables",
            )
    return roles


class RulePlan:
    """The steps for the reader rules. `keepers` maps a group to the reader of its new values."""

    def __init__(self, ring: Ring, fleet: FleetFile, new: Declaration, state: RingState) -> None:
        self._ring, self._fleet, self._new, self._state = ring, fleet, new, state
        self._roles = list_entitled_roles(fleet, is_locked=state.facts.is_locked)
        self.keepers: dict[str, str] = {}

    def render(self, group: str) -> str:
        return render_rules(self._fleet, self._roles.get(group, ()))

    def appoint_keeper(self, group: str) -> None:
        """Choose the host that receives a group's new values, if the group has AWS readers."""
        if self.render(group) and not self._state.facts.has_role_key:
            self.keepers[group] = self._choose_keeper(group)

    def _list_pinned(self, group: str) -> set[str]:
        return list_pinned(self._new, self._roles[group])

    def _choose_keeper(self, group: str) -> str:
        ring = self._ring
        pinned = filter(self._state.is_reachable, sorted(self._list_pinned(group)))
        return next(filter(ring.has_socket_of, pinned), ring.member_id)

    def _list_holders(self, group: str) -> set[str] | None:
        """Return the readers of all stored secrets of the file, or None if there is no secret."""
        stored = self._state.get_group(group).secrets
        keys = stored.keys() & {key.key for key in self._fleet.secret_keys if key.group == group}
        return set.intersection(*(set(stored[key].readers) for key in keys)) if keys else None

    def _is_current(self, group: str) -> bool:
        facts = self._state.get_group(group)
        author = facts.rules_author
        if facts.rules != self.render(group) or self.keepers.get(group, author) != author:
            return False
        return self._state.facts.is_locked or author in (self._list_holders(group) or {author})

    def build_steps(self, obstacles: list[SteadError]) -> Iterator[Step]:
        state = self._state
        for group in sorted(filter(self.render, self._roles)):
            if state.facts.has_role_key or self._is_current(group):
                continue
            subject, keeper = f"reader rules of {group}", self._choose_keeper(group)
            holders = self._list_holders(group)
            is_reader = keeper in self._list_pinned(group).union(holders or ())
            can_write = self._ring.has_socket_of(keeper) and (is_reader or holders is None)
            if not can_write and not state.facts.is_locked:
                names = state.name_members(filter(state.is_reachable, holders or [keeper]))
                cause = "can only be set on a host that reads the secrets, and not with a token"
                advice = f"apply the file on such a host: {summarize_names(names) or 'start one'}"
                obstacles.append(DeniedError(subject, cause, next=advice))
            before, text = state.get_group(group).rules, self.render(group)
            roles = filter(None, map(self._fleet.aws_roles.get, self._roles[group]))
            reason = "admit " + ", ".join(f"{role.iam_role} of {role.account}" for role in roles)
            if not is_reader:
                reason += "; this host gets access too, and passes it on"
            dropped = set(before.split(RULE_START)) - {"", *text.split(RULE_START)}
            yield Step(
                "change" if before else "add",
                subject,
                reason,
                state.name_members([keeper]),
                is_removal=bool(dropped),
                is_grant=not is_reader,
                run=partial(self._write, keeper, group, text),
            )

    def build_removals(self, notes: list[str]) -> Iterator[Step]:
        """Delete the file's earlier rules. A service whose secrets it omits keeps its rules."""
        ring, state = self._ring, self._state
        declared = {str(service.spec.service_group) for service in self._fleet.services.values()}
        for group, facts in state.facts.groups.items():
            is_kept = self.render(group) if group in self._roles else group in declared
            if state.facts.has_role_key and group in self._roles:
                is_kept = facts.rules == self.render(group)
            if is_kept or not facts.rules.startswith(HEADER):
                continue
            readers = {reader for secret in facts.secrets.values() for reader in secret.readers}
            writers = sorted(filter(state.is_reachable, readers))
            if state.facts.is_locked or ring.member_id in readers:
                writers = [ring.member_id]
            subject = f"reader rules of {group}"
            if writers:
                run = partial(self._write, max(writers, key=ring.has_socket_of), group, "")
                yield Step("remove", subject, "no AWS role needs them", is_removal=True, run=run)
            elif readers:
                notes.append(f"the {subject} are not removed, because no reader is reachable")

    def _write(self, member_id: str, group: str, text: str) -> None:
        self._ring.send_to(member_id, ChangeSecretReaders(group=group, rules=text))
        has_secrets = any(key.group == group for key in self._fleet.secret_keys)
        if not (text and has_secrets and self._state.facts.is_locked):
            return
        # The rules have created the permit secret, which a listed host needs to pass on the others.
        rows = self._ring.send_to(member_id, ChangeSecretReaders(group=group)).rows
        holders = set(self._state.members).intersection(*(row.members or () for row in rows))
        missing = sorted((self._list_pinned(group) & self._state.members.keys()) - holders)
        if missing and member_id in holders:
            self._ring.send_to(member_id, ChangeSecretReaders(group=group, add=missing))
