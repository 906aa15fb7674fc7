"""Store a project's variables and secrets in its ring.

A new value of a secret is encrypted on this machine and stored under a new name, where it affects
nothing. One change then makes the configuration refer to all new values, so that one rollback
reverts them.

Before its first deployment, a project has no declaration. Its variables are then only stored as the
configuration of its group, which that deployment keeps.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from msgspec import Struct

from hart.config.layers import merge
from hart.config.secret_names import is_secret
from stead.apply.revision_wait import await_revision
from stead.apply.ring import Ring
from stead.clones import get_deployer_name
from stead.files import variables
from stead.files.project_directory import ProjectDirectory
from stead.files.project_file import Project
from stead.hosts.ring import encode_config
from stead.plan.configuration import read_config
from stead.plan.overlapping_updates import may_set_at_once
from stead.plan.ring_state import RingState
from steadlib.cli import questions
from steadlib.errors import ConfigError, ConflictError, InputError, SteadError, UsageError
from steadlib.limits import FLEET_WAIT_S
from supervisor.client.sealing import Readers, fetch_named_readers, seal_value
from supervisor.fleet.project_messages import SetVariables
from supervisor.fleet.secrets.messages import CompareFleetSecrets, StoreFleetSecret, hash_value
from supervisor.fleet.secrets.rules import list_entitled_hosts
from supervisor.gossip.keys.identity import seal_for
from supervisor.model.messages.config import ApplyConfig, ChangeSecretReaders
from supervisor.model.secrets.stored_form import encode_secret
from supervisor.model.secrets.versions import choose_next_version, name_version


class Changes(Struct, frozen=True, kw_only=True):
    """New values by configuration key, and the keys to remove. Secrets have their stored form."""

    plain: dict[str, str] = {}
    secrets: dict[str, str] = {}
    unset: tuple[str, ...] = ()


class VariableStore:
    """The variables of one project. `first_readers` are its hosts, if it is not declared yet.

    With a `server`, they are the settings of that service, and `first_readers` are its next hosts.
    """

    def __init__(
        self,
        checkout: ProjectDirectory,
        ring: Ring,
        state: RingState,
        first_readers: Iterable[str] = (),
        *,
        server: str = "",
    ) -> None:
        self._ring, self._state = ring, state
        self._group = f"{server}.default" if server else checkout.project.group
        self._project = checkout.project
        self._author, self._facts = get_deployer_name(checkout.path), state.get_group(self._group)
        declaration, service = state.fleet.declaration, checkout.project.service
        self._is_declared = service in declaration.services
        if server:
            self._readers = frozenset(first_readers)
        elif self._is_declared:
            entitled = list_entitled_hosts([declaration], self._group)
            self._readers = entitled.intersection(state.members)
        elif self._facts.members or service in state.list_foreign_services():
            cause = "already runs on these hosts, but was not deployed from this project"
            raise ConflictError(service, cause, next=checkout.project.format_command("up"))
        else:
            self._readers = frozenset(first_readers)

    @property
    def is_running(self) -> bool:
        return bool(self._facts.serving)

    def read_config(self) -> dict[str, Any]:
        return read_config(self._facts)

    def change(self, changes: Changes) -> None:
        """Store the changes, and wait until the application runs with them."""
        kept, added = self._name_secrets(changes.secrets)
        values: dict[str, object] = dict(changes.plain)
        for key, name in (kept | added).items():
            values[key] = {"secret": f"ring:{self._group}/{name}"}
        if (port := changes.plain.get("port", "")).isdecimal():
            values["port"] = int(port)
        body = encode_config(self._group, variables.unflatten(values))
        try:
            self._store_secrets({name: changes.secrets[key] for key, name in added.items()})
            revision = self._submit(body, changes.unset, [*values, *changes.unset])
        except ConflictError, InputError:
            self._delete_unused(added.values())
            raise
        if revision:
            await_revision(self._ring, revision, FLEET_WAIT_S, since=self._state.facts.now)

    def stage(self, plain: Mapping[str, Any], secrets: Mapping[str, str]) -> dict[str, Any]:
        """Store secrets without using them yet, and return `plain` with references to them."""
        kept, added = self._name_secrets(secrets)
        self._store_secrets({name: secrets[key] for key, name in added.items()})
        names = kept | added
        values = {key: {"secret": f"ring:{self._group}/{name}"} for key, name in names.items()}
        return merge(plain, variables.unflatten(values))

    def store_first(self, table: Mapping[str, Any]) -> None:
        """Store variables for a project that is not declared yet."""
        self._submit(encode_config(self._group, table), (), ())

    def _name_secrets(self, values: Mapping[str, str]) -> tuple[dict[str, str], dict[str, str]]:
        """Return the names of the values that the ring has, and those for the others, by key."""
        kept = self.find_unchanged(values)
        version = choose_next_version(self._facts.secrets, self._state.facts.now)
        return kept, {key: name_version(key, version) for key in values if key not in kept}

    def _submit(self, body: bytes, unset: tuple[str, ...], keys: Sequence[str]) -> int:
        """Return the revision that has the change, or 0 if the project is not declared."""
        if not self._is_declared:
            first = ApplyConfig(group=self._group, body=body, unset=list(unset), wait_s=0)
            self._ring.send(first, shown=False)  # The group is expected to have no services yet.
            return 0
        revision = self._state.fleet.revision
        has_batches = bool(self._project.rollout_batch_size)
        request = SetVariables(
            expected_revision=revision,
            author=self._author,
            body=body,
            unset=unset,
            may_skip_turns=not has_batches
            and may_set_at_once(self._state, self._project.service, keys),
        )
        return self._ring.send(request).revision

    def find_unchanged(self, values: Mapping[str, str]) -> dict[str, str]:
        """Return the stored name of each key that already has its value, and needs no restart."""
        facts = self._state.facts
        names = variables.map_keys_to_secret_names(self.read_config())
        names = {key: name for key, name in names.items() if key in values}
        reader = facts.member_id
        if not names or reader not in facts.reader_keys:
            return {}
        public_key = bytes.fromhex(facts.reader_keys[reader])
        digests = {
            f"{self._group}/{name}": seal_for(public_key, hash_value(values[key]))
            for key, name in names.items()
        }
        is_equal = self._ring.send(CompareFleetSecrets(digests=digests))
        return {key: name for key, name in names.items() if is_equal.get(f"{self._group}/{name}")}

    def _store_secrets(self, values: Mapping[str, str]) -> None:
        readers: Readers | None = None
        for name, value in values.items():
            # A lookup makes the supervisor read every secret of the group, so do it only once.
            readers = readers or fetch_named_readers(
                self._ring.send, self._group, name, sorted(self._readers)
            )
            sealed = seal_value(name, value, readers, by=self._author, at=self._state.facts.now)
            self._ring.send(
                StoreFleetSecret(group=self._group, key=name, body=sealed.body, revision=0)
            )

    def _delete_unused(self, names: Collection[str]) -> None:
        """Delete the values of a refused change. If this fails, the hosts delete them later."""
        if not names:
            return
        with suppress(SteadError):
            stored = self._ring.fetch_state().get_group(self._group).secrets
            if unused := [name for name in names if name in stored and not stored[name].is_used]:
                self._ring.send(ChangeSecretReaders(group=self._group, keys_to_delete=unused))


def ask_for_required(project: Project, keys: Sequence[str], *, can_prompt: bool) -> Changes:
    """Prompt for the values without which a release cannot start, and return them as secrets."""
    names = [key.removeprefix("env.") for key in keys]
    arguments = " ".join(name if is_secret(name) else f"{name}=VALUE" for name in names)
    advice = f"{project.format_command('set')} {arguments}"
    if not can_prompt:
        raise ConfigError(project.service, f"cannot start without {', '.join(names)}", next=advice)
    secrets = {}
    for key, name in zip(keys, names, strict=True):
        if not (value := questions.ask_secret(name, twice=False)):
            raise UsageError(f"the value of {name}", "is empty", next=advice)
        secrets[key] = encode_secret(value, f"the value of {name}")
    return Changes(secrets=secrets)
