"""Send the requests that carry out a plan for secrets.

1. Before the declaration is published, the runner obtains the new values, and stores those that
   nothing uses yet. It leaves a *consent*, the permission to add certain hosts, with present
   readers.
2. After the publication, it waits until those hosts are readers, stores the values that take effect
   at once, and gives AWS roles their access.
3. It rotates secrets, in *stages* of configuration keys that change together.
4. Once the hosts have converged, it removes the readers that have lost their roles.

A value's *stamp* is the time at which it was set. An *excluded* reader is recorded as removed, and
the remaining readers then encrypt the secrets again without it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import Final, assert_never

from msgspec.structs import replace

from stead.fleet.fleet_file import FleetFile, SecretKey
from stead.fleet.placement import HostSetup
from stead.fleet.ring import Ring, RingState
from stead.fleet.secrets import rotation
from stead.fleet.secrets.actions import (
    AddHosts,
    AddRoleKeys,
    AllowInstances,
    CopiedValue,
    DeleteRules,
    FollowUp,
    Removal,
    RemoveHosts,
    RemoveInstances,
    RotateSecret,
    StopAlerts,
    StoreValue,
    WriteRules,
)
from stead.fleet.secrets.inputs import Inputs, list_access
from stead.fleet.secrets.plan import SecretPlan, plan_removals
from stead.fleet.secrets.sources import list_supplied_secrets, obtain_value
from stead.fleet.steps import StepLog
from steadlib.cli.console import say
from steadlib.errors import (
    ConflictError,
    NotFoundError,
    UnavailableError,
    joined,
)
from steadlib.limits import CONTROL_FRAME_MAX
from supervisor.cli.configuration.sealing import fetch_named_readers, seal_value
from supervisor.cli.options import get_login_name
from supervisor.features.fleet.core.declaration import Declaration
from supervisor.features.fleet.messages import AwaitFleet
from supervisor.features.fleet.secrets.messages import (
    AwaitReaders,
    ConsentToReaders,
    CopyFleetSecret,
    ExcludeReaders,
    StoreFleetSecret,
    StoreFleetSecrets,
)
from supervisor.features.notifications.message import SECRETS_GROUP
from supervisor.model.messages.config import ChangeSecretReaders, StoreSecret

# A host changes readers within seconds. This allows for one takeover by another host.
READERS_WAIT_S: Final = 30.0


def read_inputs(
    ring: Ring,
    fleet: FleetFile,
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


class SecretRunner:
    """One execution of a plan. Call the public methods in the order of their definitions."""

    def __init__(self, ring: Ring, plan: SecretPlan, log: StepLog) -> None:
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
            with self._log.running(store.step):
                self._store_value(store)

    def grant_access(self) -> None:
        """Do what follows the publication at once, even if the command does not wait."""
        for addition in self._plan.new_hosts:
            with self._log.running(addition.step):
                self._finish_addition(addition)
        for action in self._plan.follow_ups:
            with self._log.running(action.step):
                self._follow_up(action)

    def rotate(self, wait_s: float) -> None:
        """Rotate the secrets, and wait until the services have each new value."""
        rotations = self._plan.rotations
        groups = {key.group for action in rotations for stage in action.stages for key in stage}

        def stops_admission(removal: Removal) -> bool:
            return isinstance(removal, DeleteRules | RemoveInstances) and removal.group in groups

        self._run_removals(stops_admission)  # Instances would otherwise obtain the new values.
        for action in rotations:
            with self._log.running(action.step):
                self._rotate(action, wait_s)

    def remove_access(self) -> None:
        """Finish the removals that the hosts have not. Call this once the hosts have converged."""
        self._run_removals(lambda _: True)

    def _fetch_inputs(self) -> Inputs:
        inputs = self._plan.inputs
        return replace(inputs, state=self._ring.fetch_state(inputs.fleet.aws_roles))

    def _leave_consent(self, action: AddHosts) -> None:
        for reader, keys in action.keys_by_reader.items():
            request = ConsentToReaders(group=action.group, member_ids=action.member_ids, keys=keys)
            self._ring.send_to(reader, request)

    def _finish_addition(self, action: AddHosts) -> None:
        """Wait until the present readers have encrypted the secrets for the new hosts."""
        ring, group = self._ring, action.group
        is_locked = self._plan.inputs.state.facts.is_locked
        if is_locked and action.excluded:  # Only an operator's signature undoes a removal.
            ring.send(ExcludeReaders(group=group, allow=action.excluded))
        keys = tuple(key for keys in action.keys_by_reader.values() for key in keys)
        wait = AwaitReaders(group=group, keys=keys, added=action.member_ids, wait_s=READERS_WAIT_S)
        try:
            ring.send(wait)
        except UnavailableError:
            if not is_locked:
                raise
            # The wait has timed out. A reader that has lost its permit for the group cannot pass a
            # certificate on by itself, so the command sends it a signed request.
            for reader in action.keys_by_reader:
                ring.send_to(reader, ChangeSecretReaders(group=group, add=list(action.member_ids)))
        # The host that is about to write the rules for AWS instances may be a new reader itself,
        # so the same wait is repeated there.
        for rules in self._plan.follow_ups:
            if isinstance(rules, WriteRules) and rules.group == group:
                ring.send_to(rules.author, wait)

    def _follow_up(self, action: FollowUp) -> None:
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
                source = f"{value.source.group}/{value.source.key}"
                copy = CopyFleetSecret(
                    group=key.group, key=key.key, source=source, readers=recipients
                )
                self._ring.send_to(value.reader, copy)
                continue
            sealed = self._seal(key, value.name, recipients, state.facts.now)
            if sealed.revision:  # The key already has a record, which this overwrites.
                was_in_use = self._plan.inputs.is_in_use(key)
                self._require_unchanged(key, may_be_in_use=action.takes_effect or was_in_use)
            self._ring.send(
                StoreFleetSecret(
                    group=key.group, key=key.key, body=sealed.body, revision=sealed.revision
                )
            )

    def _seal(
        self,
        key: SecretKey,
        name: str,
        hosts: Sequence[str],
        stamp: float,
        *,
        is_shared: bool = False,
    ) -> StoreSecret:
        """Encrypt the new value of the secret `name` on this machine, for these readers."""
        readers = fetch_named_readers(self._ring.send, key.group, key.key, hosts)
        value, author = self._values[name], get_login_name()
        return seal_value(key.key, value, readers, by=author, at=stamp, is_shared=is_shared)

    def _require_unchanged(self, key: SecretKey, *, may_be_in_use: bool) -> None:
        """Raise ConflictError if another command has stored or begun to use a key meanwhile."""
        inputs = self._fetch_inputs()
        planned, current = self._plan.inputs.find_secret(key), inputs.find_secret(key)
        if current is None:
            return
        has_other_value = planned is None or planned.stamp != current.stamp
        if has_other_value or (inputs.is_in_use(key) and not may_be_in_use):
            raise ConflictError(f"secret {key}", "has just been stored by another command")

    def _rotate(self, action: RotateSecret, wait_s: float) -> None:
        """Store the new value stage by stage, and wait for the services after each stage."""
        name, stamp = action.value.name, self._ring.fetch_state().facts.now
        # With several stages, the old value keeps working until all its users have switched.
        is_shared = len(action.stages) == 1 and len({key.group for key in action.stages[0]}) > 1
        for keys in action.stages:
            inputs = self._fetch_inputs()  # Instances may have launched during the last stage.
            if obstacles := rotation.check_reachable(inputs, name):
                raise joined(obstacles)
            say(f"changing {', '.join(map(str, keys))}")
            access, values = list_access(inputs), []
            for key in keys:
                readers = rotation.list_next_readers(inputs, access[key.group], key)
                recipients = inputs.state.to_recipients(readers)
                sealed = self._seal(key, name, recipients, stamp, is_shared=is_shared)
                # The readers are named, so a concurrent change of readers is no conflict.
                values.append(StoreFleetSecret(group=key.group, key=key.key, body=sealed.body))
            self._store_together(values)
            stamps = {f"{key.group}/{key.key}": stamp for key in keys}
            revision = inputs.state.fleet.revision
            self._ring.send(AwaitFleet(revision=revision, wait_s=wait_s, secret_stamps=stamps))

    def _store_together(self, values: list[StoreFleetSecret]) -> None:
        """Use one request, unless the values are too large."""
        fits = sum(len(value.body) for value in values) <= CONTROL_FRAME_MAX // 2
        if fits:
            self._ring.send(StoreFleetSecrets(values=values))
            return
        for value in values:
            self._ring.send(value)

    def _run_removals(self, is_selected: Callable[[Removal], bool]) -> None:
        """Plan the confirmed removals again and run them, as hosts have come and gone since."""
        confirmed = {str(action.step) for action in self._plan.removals if is_selected(action)}
        if not confirmed:
            return
        inputs = self._fetch_inputs()
        for action in plan_removals(inputs, list_access(inputs), replaced={}).actions:
            if str(action.step) in confirmed:
                with self._log.running(action.step):
                    self._remove(action)

    def _remove(self, action: Removal) -> None:
        match action:
            case RemoveHosts():
                due = [member for member in action.member_ids if member not in action.unloading]
                if due:
                    self._remove_hosts(action, due)
            case RemoveInstances():
                self._ring.send(ExcludeReaders(group=action.group, exclude=action.reader_ids))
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
