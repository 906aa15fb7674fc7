"""Store a fleet file's missing secrets, and give the listed hosts and keys of their roles access.

A value that a configuration has used is replaced only by `--rotate`. All secrets are stored before
any configuration refers to them, so the value of an interrupted command is unused and replaceable.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Sequence
from functools import partial

from msgspec.structs import replace

from hart.config.secret_names import generate_secret
from stead.fleet.configuration import build_reference, read_config
from stead.fleet.fleet_file import FleetFile, SecretEntry, SecretKey, to_variable
from stead.fleet.instance_readers import check_role_keys, list_permits, plan_instances
from stead.fleet.placement import HostSetup, list_namesakes, list_pinned
from stead.fleet.reader_rules import HEADER, RulePlan
from stead.fleet.ring import Ring, RingState
from stead.fleet.rotation import order_keys, require_reachable
from stead.fleet.steps import Step
from steadlib.cli import questions
from steadlib.cli.console import say, warn
from steadlib.errors import ConflictError, DeniedError, SteadError, UnavailableError, UsageError
from steadlib.listing import summarize_names
from steadlib.spelling import did_you_mean
from steadlib.text import decode_secret_input
from supervisor.cli.configuration.sealing import fetch_named_readers, seal_value
from supervisor.cli.host.host_plan import get_path
from supervisor.cli.options import get_login_name
from supervisor.features.fleet.core.declaration import Declaration
from supervisor.features.fleet.messages import AwaitFleet, Convergence
from supervisor.features.fleet.planning_messages import SecretFacts
from supervisor.features.fleet.secrets.messages import CopyFleetSecret, StoreFleetSecret
from supervisor.features.notifications.message import (
    SECRETS_GROUP,
    URL_SECRET_NAME,
    validate_webhook_url,
)
from supervisor.model.messages.config import ChangeSecretReaders


class SecretPlan:
    """The steps for a file's secrets. `obstacles` holds the reasons why they cannot run.

    `removals` holds the steps that remove readers, which must wait until the hosts have converged.
    """

    def __init__(
        self, ring: Ring, fleet: FleetFile, new: Declaration, state: RingState, setup: HostSetup
    ) -> None:
        self._ring, self._fleet, self._new, self._state = ring, fleet, new, state
        self._setup = setup
        self._rules = RulePlan(ring, fleet, new, state)
        self._secrets = fleet.secrets | list_permits(fleet, state)
        self._keys = [key for secret in self._secrets.values() for key in secret.keys]
        self._needed: dict[str, SecretEntry] = {}
        self._values: dict[str, str] = {}
        self.obstacles: list[SteadError] = list(check_role_keys(fleet, state))
        self.removals: list[Step] = []

    def build_steps(self, notes: list[str]) -> Iterator[Step]:
        fleet, state = self._fleet, self._state
        # Readers are added first, because that needs a host that reads all of a group's secrets.
        for group in sorted({key.group for key in self._keys}):
            yield from self._plan_readers(group, notes)
        for step in plan_instances(self._ring, fleet, self._new, state, notes):
            if step.is_removal:
                run = partial(self._remove_instances, step.subject)
                self.removals.append(replace(step, run=run))
            else:
                yield step
        self.removals += self._rules.build_removals(notes)
        for name, secret in self._secrets.items():
            yield from self._plan_value(name, secret)
        yield from self._rules.build_steps(self.obstacles)

    def _remove_instances(self, subject: str) -> None:
        """Plan a removal again and run it, because more instances may have launched meanwhile."""
        state = self._ring.fetch_state(self._fleet.aws_roles)
        for step in plan_instances(self._ring, self._fleet, self._new, state, []):
            if step.is_removal and step.subject == subject and step.run:
                step.run()

    def _find(self, key: SecretKey) -> SecretFacts | None:
        return self._state.get_group(key.group).secrets.get(key.key)

    def list_readers(self, key: SecretKey) -> list[str]:
        """Return the members and role keys that read a secret. A claimed role does not count."""
        readers = {*list_pinned(self._new, key.roles), self._rules.keepers.get(key.group, "")}
        return sorted(
            (readers & self._state.members.keys()) | self._state.list_role_keys(key.roles)
        )

    def _list_recipients(self, key: SecretKey) -> list[str]:
        """Add the running instances, which need a new value as soon as a configuration uses it."""
        instances = self._state.list_instances(key.roles)
        return self._state.to_recipients(instances.union(self.list_readers(key)))

    def _list_rotated_recipients(self, key: SecretKey) -> list[str]:
        """Name the readers of a new value, without the hosts that this file removes."""
        state, facts, group = self._state, self._find(key), self._state.get_group(key.group)
        kept = set(facts.readers if facts else ()).difference(group.excluded)
        admitted = kept.intersection(facts.admitted if facts else ())
        kept -= list_pinned(self._new).union(self._new.former_hosts, admitted) - (
            list_pinned(self._new) & set(self._list_manual_members(key.group))
        )
        if state.facts.has_role_key:
            kept &= state.members.keys()  # Any other reader is the key of a former role.
        else:
            aws_roles = self._fleet.aws_roles.keys() & key.roles
            for member_id in admitted & state.members.keys():
                if not group.rules.startswith(HEADER) or aws_roles.intersection(
                    state.members[member_id].roles
                ):
                    kept.add(member_id)
            if self._rules.render(key.group) and facts and group.rules_author in facts.readers:
                kept.add(group.rules_author)
        instances = state.list_instances(key.roles).difference(group.excluded)
        return state.to_recipients(kept.union(instances, self.list_readers(key)))

    def _list_former_keys(self, name: str, secret: SecretEntry) -> Iterator[SecretKey]:
        """Yield the keys that a secret had before a key or a service's group was renamed."""
        names = self._state.fleet.declaration.secret_names
        paths = [text.partition(":")[2] for text in names if names[text] == name]
        for key in secret.keys:
            group = self._state.get_declared_group(key.group.partition(".")[0]) or key.group
            renamed = [path for path in paths if names.get(f"{group}:{path}") == name]
            for path in (*renamed, key.key):
                if f"{group}:{path}" not in self._new.secret_names:
                    yield replace(key, group=group, key=path)

    def _plan_value(self, name: str, secret: SecretEntry) -> Iterator[Step]:
        stored = {key: facts for key in secret.keys if (facts := self._find(key))}
        keys = [key for key in secret.keys if key not in stored]
        sources = (*stored, *self._list_former_keys(name, secret))
        used = {key: facts for key in sources if (facts := self._find(key)) and facts.is_used}
        if not used and (keys or len({facts.stamp for facts in stored.values()}) > 1):
            keys += stored  # These come last, so that only one of two commands gets to them.
        if not keys:
            return
        for key in keys:
            self._rules.appoint_keeper(key.group)
            if not self.list_readers(key) and self._fleet.aws_roles.keys().isdisjoint(key.roles):
                self.obstacles.append(
                    UnavailableError(
                        f"{self._fleet.source} [secret.{name}]",
                        f"no listed host with the role {' or '.join(key.roles)} is in the ring",
                        next="list its readers in [hosts], or give the role an aws table",
                    )
                )
        readers = {member_id for key in keys for member_id in self.list_readers(key)}
        hosts = self._state.name_members(readers)
        step = Step("store", f"secret {name}", f"for {', '.join(map(str, keys))}", hosts)
        for source, facts in used.items():
            for reader in filter(self._ring.has_socket_of, facts.readers):
                self._check_identities(f"readers of {step.subject}", readers - set(facts.readers))
                reason = f"copy {source} {step.reason}"
                yield replace(step, reason=reason, run=partial(self._copy, reader, source, keys))
                return
        is_new = not used and not any(map(self._has_other_value, keys))
        self._needed[name] = replace(secret, is_generated=secret.is_generated and is_new)
        if self._needed[name].is_generated and not os.environ.get(to_variable(name)):
            step = replace(step, reason=f"generate a value {step.reason}")
        yield replace(step, run=partial(self._store, name, keys))

    def plan_rotation(self, name: str, wait_s: float) -> Step:
        if (secret := self._fleet.secrets.get(name)) is None:
            cause = f"is not in {self._fleet.source}{did_you_mean(name, self._fleet.secrets)}"
            raise UsageError(f"secret {name}", cause, next="name one of its [secret] tables")
        source = "generate a value" if self._needed.setdefault(name, secret).is_generated else "ask"
        if os.environ.get(to_variable(name)):
            source = f"use {to_variable(name)}"
            warn(f"{to_variable(name)} must hold a new value; it is not compared with the old one")
        order = ", then ".join(" and ".join(map(str, keys)) for keys in order_keys(secret.keys))
        run = partial(self._rotate, name, wait_s)
        reason = f"{source} for {order}; the old value is lost, as is any data encrypted with it"
        return Step("rotate", f"secret {name}", reason, is_removal=True, run=run)

    def _rotate(self, name: str, wait_s: float) -> None:
        """Replace a value without a fallback, because a rollback would restore only one key."""
        all_keys, now = self._fleet.secrets[name].keys, self._ring.fetch_state().facts.now
        for keys in order_keys(all_keys):
            self._state = state = self._ring.fetch_state(self._fleet.aws_roles)
            require_reachable(name, all_keys, self._new, state)
            say(f"changing {', '.join(map(str, keys))}")
            self._store(name, keys, rotated_at=now)
            stamps = {f"{key.group}/{key.key}": now for key in keys}
            self._ring.send(
                AwaitFleet(revision=state.fleet.revision, wait_s=wait_s, secret_stamps=stamps)
            )

    def _has_other_value(self, key: SecretKey) -> bool:
        """Return whether the key is set in plain text, or from another source of secrets."""
        value = get_path(read_config(self._state.get_group(key.group)), key.key.split("."))
        return value not in (None, "", build_reference(key))

    def collect_values(self, *, can_prompt: bool) -> None:
        """Obtain every missing value, before anything changes."""
        for name, secret in self._needed.items():
            subject, first_key = f"secret {name}", secret.keys[0]
            value = os.environ.get(to_variable(name), "")
            if not value and secret.is_generated:
                value = generate_secret(first_key.key)
            elif not value and can_prompt:
                value = questions.ask_secret(f"value of the {subject}", twice=True)
            if not value.strip():
                advice = f"set {to_variable(name)}, or run the command in a terminal"
                if any(map(self._find, (*secret.keys, *self._list_former_keys(name, secret)))):
                    advice += "; on a host that reads its other keys, the value is copied"
                is_generated = self._secrets[name].is_generated
                cause = "is not generated, as a key has a value" if is_generated else "has no value"
                raise UsageError(subject, f"{cause}; nothing was published", next=advice)
            value = decode_secret_input(os.fsencode(value), subject)
            if (first_key.group, first_key.key) == (SECRETS_GROUP, URL_SECRET_NAME):
                value = validate_webhook_url(value, subject)
            self._values[name] = value

    def _store(self, name: str, keys: Sequence[SecretKey], rotated_at: float = 0) -> None:
        for key in keys:
            hosts = self._list_rotated_recipients(key) if rotated_at else self._list_recipients(key)
            readers = fetch_named_readers(self._ring.send, key.group, key.key, hosts)
            if readers.revision and not rotated_at:
                self._require_unchanged(key)
            stamp = rotated_at or self._state.facts.now
            store = seal_value(key.key, self._values[name], readers, by=get_login_name(), at=stamp)
            # A rotation names its readers, so a concurrent change of readers is no conflict.
            revision = None if rotated_at else store.revision
            self._ring.send(
                StoreFleetSecret(group=key.group, key=key.key, body=store.body, revision=revision)
            )

    def _require_unchanged(self, key: SecretKey) -> None:
        planned = self._find(key)
        current = self._ring.fetch_state().get_group(key.group).secrets.get(key.key)
        if current and (not planned or current.is_used or current.stamp != planned.stamp):
            raise ConflictError(f"secret {key}", "has just been stored by another command")

    def _copy(self, reader: str, source: SecretKey, keys: Sequence[SecretKey]) -> None:
        for key in keys:
            request = CopyFleetSecret(
                group=key.group,
                key=key.key,
                source=f"{source.group}/{source.key}",
                readers=self._list_recipients(key),
            )
            self._ring.send_to(reader, request)

    def _plan_readers(self, group: str, notes: list[str]) -> Iterator[Step]:
        """Add and remove listed hosts. Readers that the file has never listed are left alone."""
        state, subject = self._state, f"readers of {group}"
        keys = [key for key in self._keys if key.group == group]
        readers = [set(facts.readers) for facts in map(self._find, keys) if facts]
        if not readers:
            return
        holders = set.intersection(*readers).difference(state.get_group(group).excluded)
        wanted = set(self.list_readers(keys[0]))
        if added := sorted(wanted - holders):
            request = ChangeSecretReaders(group=group, add=state.to_recipients(added))
            run = partial(
                self._change_readers, self._choose_holder(subject, holders, added), request
            )
            yield Step("add", subject, "they have the role", state.name_members(added), run=run)
        listed = list_pinned(self._new).union(self._new.former_hosts)
        removed = (set.union(*readers) & listed) - list_pinned(self._new, keys[0].roles)
        if manual := removed & list_pinned(self._new) & set(self._list_manual_members(group)):
            names = summarize_names(state.name_members(manual))
            notes.append(f"the {subject} still include {names}, where it was loaded by hand")
            removed -= manual
        if self._rules.render(group) and (author := state.get_group(group).rules_author) in removed:
            (name,) = state.name_members([author])
            notes.append(f"the {subject} still include {name}, which wrote their rules")
            removed.remove(author)
        # The keys that this command stores are encrypted only for the wanted readers.
        holders = wanted | holders if len(readers) == len(keys) else wanted
        removed -= state.list_instances(keys[0].roles)
        if removed and not any(map(state.is_reachable, holders - removed)):
            notes.append(f"no {subject} are removed, because no other reader is reachable")
        elif removed:
            request = ChangeSecretReaders(group=group, remove=sorted(removed))
            run = partial(self._change_readers, self._choose_holder(subject, holders, ()), request)
            step = Step("remove", subject, "they lack the role", state.name_members(removed))
            self.removals.append(replace(step, is_removal=True, run=run))

    def _list_manual_members(self, group: str) -> Iterator[str]:
        for member_id in self._state.members.keys() & self._state.get_group(group).members:
            service = self._state.members[member_id].services.get(group.partition(".")[0])
            if service is None or service.state is Convergence.MANUAL:
                yield member_id

    def _choose_holder(self, subject: str, holders: set[str], added: Collection[str]) -> str:
        """Return the reader that will encrypt the secrets again, or record an obstacle."""
        ring, state = self._ring, self._state
        reachable = sorted(filter(state.is_reachable, holders))
        if not reachable:
            self.obstacles.append(
                UnavailableError(
                    subject,
                    "cannot change, because no host that reads the secrets is reachable",
                    next="start such a host, also if its role was renamed or removed; if the "
                    "values are lost, replace them with "
                    "stead config apply --secret GROUP KEY --for HOST",
                )
            )
            return ""
        holder = max(reachable, key=lambda id_: (ring.has_socket_of(id_), id_ == ring.member_id))
        if state.facts.is_locked:
            return holder
        if added and not ring.has_socket_of(holder):
            names = summarize_names(state.name_members(reachable))
            advice = f"apply the file over SSH, or on one of these hosts: {names}"
            self.obstacles.append(DeniedError(subject, "cannot be added with a token", next=advice))
        self._check_identities(subject, added)
        return holder

    def _check_identities(self, subject: str, added: Collection[str]) -> None:
        """Refuse a new reader that only its stored member ID names, as a token can write that."""
        state = self._state
        for key, host in self._new.hosts.items():
            if host.member_id not in added or key in self._setup.member_ids:
                continue
            if not state.facts.is_locked and list_namesakes(key, state) != [host.member_id]:
                cause = f"cannot include {key}, because that name does not identify one member"
                advice = "apply the file over SSH, or list the host by its member ID"
                self.obstacles.append(DeniedError(subject, cause, next=advice))

    def _change_readers(self, holder: str, request: ChangeSecretReaders) -> None:
        for key in self._ring.send_to(holder, request).keys_to_rotate:
            advice = "rotate it as in docs/reference/secrets.md#rotating-secrets"
            if name := self._new.secret_names.get(f"{request.group}:{key}"):
                advice = f"unless it encrypts data, apply the file with --rotate {name}"
            warn(f"a former reader had access to {key} of {request.group}; next: {advice}")
