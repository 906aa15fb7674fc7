"""Send the requests that carry out a plan for secrets.

1. Before the declaration is published, the runner obtains and stores the new values. It leaves a
   *consent*, the permission to add certain hosts, with present readers. It then grants the access
   that no host can, as that of AWS roles.
2. After the publication, it only waits until those hosts are readers.
3. Once the hosts have converged, it removes the readers that have lost their roles.

A value's *stamp* is the time at which it was set. An *excluded* reader is recorded as removed, and
the remaining readers then encrypt the secrets again without it.

A secret's *readers* are the hosts that can decrypt it, and its *keys* are the configuration keys
under which it is stored. In a *locked* ring, changes need an operator's signature, and an AWS
instance may run a group if it can read that group's *permit secret*.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final, assert_never

from msgspec.structs import replace

from stead.apply.progress_log import ProgressLog
from stead.apply.ring import Ring
from stead.apply.secret_sources import list_supplied_secrets, obtain_value
from stead.files.completed_fleet import CompletedFleet
from stead.files.fleet_file import SecretKey
from stead.plan.host_setup import HostSetup
from stead.plan.ring_state import RingState
from stead.plan.secrets.actions import (
    AddHosts,
    AddRoleKeys,
    AllowInstances,
    CopiedValue,
    DeleteRules,
    Grant,
    Removal,
    RemoveHosts,
    RemoveInstances,
    StopAlerts,
    StoreValue,
    WriteRules,
)
from stead.plan.secrets.inputs import Inputs, list_access
from stead.plan.secrets.plan import SecretPlan, plan_removals
from steadlib.errors import ConflictError, NotFoundError
from supervisor.client.login_name import get_login_name
from supervisor.client.sealing import fetch_named_readers, seal_value
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.secrets.messages import (
    AwaitReaders,
    ConsentToReaders,
    CopyFleetSecret,
    ExcludeReaders,
    StoreFleetSecret,
)
from supervisor.model.messages.config import ChangeSecretReaders
from supervisor.model.secrets.webhook import SECRETS_GROUP

# A host changes readers within seconds. This allows for one takeover by another host.
READERS_WAIT_S: Final = 30.0


def read_inputs(
    ring: Ring,
    fleet: CompletedFleet,
    declaration: Declaration,
    state: RingState,
    setup: HostSetup,
    rotated_secrets: Sequence[str],
) -> Inputs:
    """Add what the command's connections and environment contribute to the planner's inputs."""
    return Inputs(
        fleet=fleet,
        declaration=declaration,
        state=state,
        sockets=frozenset(filter(ring.has_socket_of, state.members)),
        verified_hosts=frozenset(setup.member_ids),
        supplied_secrets=list_supplied_secrets(fleet),
        rotated_secrets=tuple(rotated_secrets),
    )


def _build_wait(action: AddHosts) -> AwaitReaders:
    keys = tuple(key for keys in action.keys_by_reader.values() for key in keys)
    return AwaitReaders(
        group=action.group, keys=keys, added=action.member_ids, wait_s=READERS_WAIT_S
    )


class SecretRunner:
    """One execution of a plan. Call the public methods in the order of their definitions."""

    def __init__(self, ring: Ring, plan: SecretPlan, log: ProgressLog) -> None:
        self._ring = ring
        self._plan = plan
        self._log = log
        self._values: dict[str, str] = {}  # By the name of the secret.

    def prepare(self, *, can_prompt: bool) -> None:
        """Do what precedes the publication. None of it changes anything that runs."""
        plan = self._plan
        for needed in plan.list_new_values():
            value = obtain_value(plan.inputs.fleet, needed, can_prompt=can_prompt)
            self._values[needed.name] = value
        for addition in plan.new_hosts:
            self._leave_consent(addition)
        for store in plan.unused_values:
            with self._log.running(store.line):
                self._store_value(store)

    def grant_access(self) -> None:
        """Give the access that the hosts could not give after the publication."""
        for addition in self._plan.new_hosts:
            if addition.needs_operator:
                self._begin_addition(addition)
        for action in self._plan.grants:
            with self._log.running(action.line):
                self._grant(action)

    def await_readers(self) -> None:
        """Wait until the present readers have encrypted the secrets for the new hosts."""
        for addition in self._plan.new_hosts:
            with self._log.running(addition.line):
                self._ring.send(_build_wait(addition))

    def remove_access(self) -> None:
        """Finish the removals that the hosts have not. Call this once the hosts have converged.

        The confirmed removals are planned again, because hosts have come and gone since.
        """
        confirmed = {str(action.line) for action in self._plan.removals}
        if not confirmed:
            return
        inputs = self._fetch_inputs()
        for action in plan_removals(inputs, list_access(inputs), replaced={}).actions:
            if str(action.line) in confirmed:
                with self._log.running(action.line):
                    self._remove(action)

    def _fetch_inputs(self) -> Inputs:
        inputs = self._plan.inputs
        return replace(inputs, state=self._ring.fetch_state(inputs.fleet.aws_roles))

    def _leave_consent(self, action: AddHosts) -> None:
        for reader, keys in action.keys_by_reader.items():
            request = ConsentToReaders(group=action.group, member_ids=action.member_ids, keys=keys)
            self._ring.send_to(reader, request)

    def _begin_addition(self, action: AddHosts) -> None:
        """Do the part of adding readers that the hosts cannot do after the publication.

        That is either to lift an earlier exclusion with the operator's signature, or to add them
        now.
        """
        ring, group = self._ring, action.group
        if not action.is_immediate:
            ring.send(ExcludeReaders(group=group, allow=action.excluded))
            return
        for reader in action.keys_by_reader:
            ring.send_to(reader, ChangeSecretReaders(group=group, add=list(action.member_ids)))
        # The host that is about to write the rules for AWS instances must know that it is a reader.
        for rules in self._plan.grants:
            if isinstance(rules, WriteRules) and rules.group == group:
                ring.send_to(rules.author, _build_wait(action))

    def _grant(self, action: Grant) -> None:
        match action:
            case StoreValue():
                self._store_value(action)
            case AddRoleKeys():
                keys = self._plan.inputs.state.to_recipients(action.role_keys)
                self._ring.send_to(action.reader, ChangeSecretReaders(group=action.group, add=keys))
            case AllowInstances():
                self._ring.send(ExcludeReaders(group=action.group, allow=action.member_ids))
            case WriteRules():
                self._write_rules(action)
            case _:
                assert_never(action)

    def _write_rules(self, action: WriteRules) -> None:
        """Store the rules that admit AWS instances as readers.

        In a locked ring, the rules create a permit secret, which the listed hosts must read too.
        """
        group, author = action.group, action.author
        self._ring.send_to(author, ChangeSecretReaders(group=group, rules=action.text))
        if not action.permit_readers:
            return
        # A request without changes only lists the group's secrets with their readers.
        rows = self._ring.send_to(author, ChangeSecretReaders(group=group)).rows
        missing = [
            member_id
            for member_id in sorted(action.permit_readers)
            if not all(row.is_readable_by(member_id) for row in rows)
        ]
        if missing and all(row.is_readable_by(author) for row in rows):
            self._ring.send_to(author, ChangeSecretReaders(group=group, add=missing))

    def _store_value(self, action: StoreValue) -> None:
        state, value = self._plan.inputs.state, action.value
        for destination in action.destinations:
            key, recipients = destination.key, state.to_recipients(destination.readers)
            if isinstance(value, CopiedValue):
                source = f"{value.source.group}/{value.source.stored_name}"
                copy = CopyFleetSecret(
                    group=key.group, key=key.stored_name, source=source, readers=recipients
                )
                self._ring.send_to(value.reader, copy)
            else:
                self._store_new_value(key, self._values[value.name], recipients)

    def _store_new_value(self, key: SecretKey, value: str, recipients: Sequence[str]) -> None:
        """Encrypt a value on this machine, and store it unless another command was faster."""
        inputs, name = self._plan.inputs, key.stored_name
        readers = fetch_named_readers(self._ring.send, key.group, name, recipients)
        if readers.revision:  # The name has a record, which may also be a deletion.
            planned, current = inputs.find_version(key), self._fetch_inputs().find_version(key)
            if current is not None and (planned is None or planned.stamp != current.stamp):
                raise ConflictError(f"secret {key}", "has just been stored by another command")
        sealed = seal_value(name, value, readers, by=get_login_name(), at=inputs.state.facts.now)
        self._ring.send(
            StoreFleetSecret(group=key.group, key=name, body=sealed.body, revision=sealed.revision)
        )

    def _remove(self, action: Removal) -> None:
        match action:
            case RemoveHosts():
                due = [member for member in action.member_ids if member not in action.unloading]
                if due:
                    self._remove_hosts(action, due)
            case RemoveInstances():
                self._ring.send(ExcludeReaders(group=action.group, exclude=action.reader_ids))
            case WriteRules():
                self._write_rules(action)
            case DeleteRules():
                self._ring.send_to(action.author, ChangeSecretReaders(group=action.group, rules=""))
            case StopAlerts():
                with suppress(NotFoundError):  # A host has just deleted them.
                    keys = list(action.keys)
                    self._ring.send(ChangeSecretReaders(group=SECRETS_GROUP, keys_to_delete=keys))
            case _:
                assert_never(action)

    def _remove_hosts(self, action: RemoveHosts, member_ids: Collection[str]) -> None:
        """Have one reader encrypt the secrets again, or else leave that to all of them."""
        ring, group, removed = self._ring, action.group, tuple(member_ids)
        # These errors mean that a host is making the same change.
        with suppress(ConflictError, NotFoundError):
            if action.reader is not None:
                ring.send_to(action.reader, ChangeSecretReaders(group=group, remove=list(removed)))
            else:
                ring.send(ExcludeReaders(group=group, exclude=removed))
        ring.send(
            AwaitReaders(group=group, keys=action.keys, removed=removed, wait_s=READERS_WAIT_S)
        )
