"""Prepare a fleet's backups for an apply: add their secrets, and read the existing backups.

Each backed-up service has two implied secrets, its *key* and the *access* to the location. A
service is *unprovided* if none of its hosts can get its key from the ring. That is the case for a
new service, for a new location, and after all of its hosts are lost.

Only unprovided services need the fleet's backup key. The command then reads their newest backups,
which proves the key and the access, and returns the secrets and releases that the ring has lost.

A service's key is derived from the fleet's backup key, which only the operator has, and the ring
knows that key by its *fingerprint*. The *place* is the fleet's directory at `backup-to`, and
`earlier` has the backup settings of the published revision.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import cached_property

from msgspec.structs import replace

from stead.apply import backup_keys, project_backup_key
from stead.apply.backup_access import obtain_access, renew_access
from stead.apply.ring import Ring
from stead.files.backup_and_data_settings import ACCESS_SECRET, format_location
from stead.files.completed_fleet import CompletedFleet, FleetWithBackups
from stead.files.fleet_file import SecretEntry, SecretKey, to_variable
from stead.hosts import local_backup_keys
from stead.hosts.backup_access import BUCKET_ADVICE
from stead.plan import copy_hosts, placement
from stead.plan.host_setup import HostSetup
from stead.plan.ring_state import RingState
from stead.plan.secrets.inputs import Inputs
from steadlib.cli.console import say, warn
from steadlib.errors import ConfigError, DeniedError, SteadError, UsageError
from steadlib.listing import summarize_names
from supervisor.fleet.core.backup_rules import get_key_group
from supervisor.fleet.core.declaration import Declaration, DeclaredBackups
from supervisor.fleet.core.owners import FLEET_FILE, name_application
from supervisor.fleet.data.messages import InspectBackups, SurveyCopySpace
from supervisor.model.backups.backup_location import DEFAULT_LOCATION, BackupPlace
from supervisor.model.backups.keys import generate_key
from supervisor.model.backups.tasks import Location, NewestBackup
from supervisor.model.secrets.versions import choose_next_version, name_version


def name_key_secret(service: str) -> str:
    return f"backup_key_{service}"


def list_backed_up(fleet: FleetWithBackups) -> tuple[str, ...]:
    """Return the services to back up. A host that only claims its role cannot be given a key.

    The backups of a project's application also have its variables, so it always gets them.
    """
    application = name_application(fleet.owner)
    return tuple(
        name
        for name, service in sorted(fleet.services.items())
        if fleet.backups.place and (name == application or not service.data.is_disposable)
        if fleet.list_hosts(service.roles) or fleet.aws_roles.keys() & service.roles
    )


def declare_backups(
    fleet: FleetWithBackups, fingerprint: str, access_name: str
) -> FleetWithBackups:
    """Return the file with the declaration of its backups, and with their secrets."""
    place = fleet.backups.place
    backups = DeclaredBackups(
        place=place,
        schedule=fleet.backups.schedule,
        key_name=fingerprint,
        access_name=access_name,
        services=list_backed_up(fleet),
        copy_role=fleet.backups.copy_role,
    )

    def list_readers(name: str) -> tuple[str, ...]:
        roles = (*fleet.services[name].roles, backups.copy_role)
        return tuple(dict.fromkeys(filter(None, roles)))

    def build_secret(services: Iterable[str], key: str) -> SecretEntry:
        places = (SecretKey(get_key_group(name), key, list_readers(name)) for name in services)
        return SecretEntry(keys=tuple(places), is_for_backups=True)

    secrets = {
        name_key_secret(name): build_secret([name], fingerprint) for name in backups.services
    }
    if backups.services:
        secrets[ACCESS_SECRET] = build_secret(backups.services, backups.access_name)
    variables = set(map(to_variable, secrets))
    for name in (name for name in fleet.secrets if to_variable(name) in variables):
        cause = "has the name of a secret that Stead needs for backups"
        raise ConfigError(f"{fleet.source} [secret.{name}]", cause, next="rename the table")
    return replace(
        fleet,
        declared_backups=backups,
        secrets=fleet.secrets | secrets,
        implied_secrets=tuple(secrets),
    )


def refuse_backups_of_earlier_project(fleet: FleetWithBackups, state: RingState) -> None:
    """Keep a first deployment from continuing backups, which may be those of a namesake."""
    if fleet.owner != FLEET_FILE and fleet.saved and not state.fleet.declaration.hosts:
        raise DeniedError(
            format_location(fleet.backups.place),
            f"already has backups of {name_application(fleet.owner)}",
            next="to continue with their data, run stead restore; to start empty, set another "
            f"backup-to or name, or move {fleet.backups.place} away",
        )


class BackupPreparation:
    """The preparation for one apply. It changes nothing in the ring."""

    def __init__(
        self,
        ring: Ring,
        fleet: FleetWithBackups,
        state: RingState,
        setup: HostSetup,
        *,
        rotated_secrets: Sequence[str],
        is_dry_run: bool,
    ) -> None:
        self._ring, self._fleet, self._is_dry_run = ring, fleet, is_dry_run
        self._earlier = state.fleet.declaration.backups
        self._place = BackupPlace.parse(fleet.backups.place)
        self._rotated_secrets = rotated_secrets
        self._stack = setup.stack
        self._inputs = Inputs(
            fleet=CompletedFleet.start_from(fleet),
            declaration=Declaration(hosts=placement.build_layout(fleet, state, setup).hosts),
            state=state,
            sockets=frozenset(filter(ring.has_socket_of, state.members)),
        )

    @cached_property
    def _recorded(self) -> Location | None:
        """The location of a converted project, until it has declared its own."""
        if self._fleet.owner == FLEET_FILE or self._earlier.key_name:
            return None
        return project_backup_key.fetch_recorded_location(self._ring, self._inputs.state)

    def run(self) -> FleetWithBackups:
        """Return the file with the secrets for its backups, and with the backups that were read."""
        return self._order_copy_hosts(self._add_secrets())

    def _order_copy_hosts(self, fleet: FleetWithBackups) -> FleetWithBackups:
        backups, state = fleet.declared_backups, self._inputs.state
        new = replace(self._inputs.declaration, backups=backups)
        if not (backups.services and copy_hosts.has_choice(new)):
            return fleet
        spaces = {}
        has_data = any(status.has_data for status in state.fleet.data)
        if has_data or backups.services != self._earlier.services:
            request = SurveyCopySpace(services=list(backups.services), place=backups.place)
            hosts = placement.list_pinned(new) & self._inputs.sockets
            for host in sorted(filter(state.is_reachable, hosts)):
                with suppress(SteadError):  # The status reports a copy that does not fit.
                    spaces[host] = self._ring.send_to(host, request)
        order = copy_hosts.order_copy_hosts(state.fleet.declaration, new, spaces)
        return replace(fleet, declared_backups=replace(backups, copy_order=order))

    def _add_secrets(self) -> FleetWithBackups:
        fleet, earlier = self._fleet, self._earlier
        for name in set(map(name_key_secret, fleet.services)).intersection(self._rotated_secrets):
            advice = (
                f"to change that, set another backup-to, and a new {local_backup_keys.KEY_VARIABLE}"
            )
            raise UsageError(f"secret {name}", "follows from the fleet's backup key", next=advice)
        if self._stack is not None and self._is_dry_run:
            return self._plan_without_key()
        available = self._list_keys()
        matching = [
            key for key in available if backup_keys.compute_fingerprint(key) == earlier.key_name
        ]
        if earlier.place != fleet.backups.place:
            return self._begin_location(matching or available)
        fleet = declare_backups(fleet, earlier.key_name, self._name_access())
        unprovided = self._list_unprovided(fleet)
        if unprovided and not matching:
            problem = "the available one is another" if available else "this machine lacks it"
            error = UsageError(
                f"the backup key of {fleet.owner or fleet.name}",
                f"is needed for {summarize_names(unprovided)}, but {problem}",
                next=backup_keys.advise_key(fleet.backup_name),
            )
            if self._inputs.state.fleet.declaration.services.keys() <= fleet.services.keys():
                raise error
            return replace(fleet, missing_key=error)
        return self._provide(fleet, matching[0] if matching else "", unprovided)

    def _list_keys(self) -> list[str]:
        fleet, state = self._fleet, self._inputs.state
        if fleet.owner == FLEET_FILE:
            stack_key = self._stack.backup_key if self._stack else ""
            return backup_keys.list_available_keys(fleet.backup_name, stack_key)
        project_backup_key.refuse_if_only_hosts_keep_key(fleet, state)
        if self._recorded is not None:
            return [project_backup_key.continue_recorded_key(fleet, self._recorded)]
        key = project_backup_key.keep_key(self._ring, state)
        return [key] if key else project_backup_key.list_first_keys(fleet)

    def _name_access(self) -> str:
        """Return the name of the credentials for the location, which a rotation changes."""
        place, earlier, facts = self._fleet.backups.place, self._earlier, self._inputs.state.facts
        first_name = f"access-{hashlib.sha256(place.encode()).hexdigest()[:12]}"
        if ACCESS_SECRET in self._rotated_secrets:
            return name_version(first_name, choose_next_version([earlier.access_name], facts.now))
        return earlier.access_name if earlier.place == place else first_name

    def _plan_without_key(self) -> FleetWithBackups:
        """Return the file for a caller who may only plan, and therefore cannot read any backup."""
        fingerprint = self._earlier.key_name or backup_keys.compute_fingerprint("")
        fleet = declare_backups(self._fleet, fingerprint, self._name_access())
        names = [*map(name_key_secret, self._list_unprovided(fleet))]
        if not names and ACCESS_SECRET not in self._rotated_secrets:
            return fleet
        return replace(fleet, provided_values=dict.fromkeys([*names, ACCESS_SECRET], ""))

    def _begin_location(self, candidates: Sequence[str]) -> FleetWithBackups:
        """Use the first key that fits the location. Without any, a new one must fit."""
        if not candidates and not self._is_dry_run:
            backup_keys.refuse_if_new_key_would_be_lost(self._fleet)
        *preferred, last = candidates or [generate_key()]
        for key in preferred:
            try:
                return self._provide_all(key)
            except DeniedError:
                continue
        fleet = self._provide_all(last)
        if not candidates and not self._is_dry_run:
            backup_keys.save_new_key(fleet.backup_name, last)
        return fleet

    def _provide_all(self, key: str) -> FleetWithBackups:
        fleet = declare_backups(
            self._fleet, backup_keys.compute_fingerprint(key), self._name_access()
        )
        fleet = self._provide(fleet, key, fleet.declared_backups.services)
        if fleet.owner != FLEET_FILE and not self._is_dry_run:
            backup_keys.save_new_key(fleet.backup_name, key)
            if format_location(fleet.backups.place) == DEFAULT_LOCATION and len(fleet.hosts) == 1:
                say(
                    f"the host keeps the backups in {DEFAULT_LOCATION}, where they are lost with "
                    f"it; to store them elsewhere, set backup-to in {fleet.source}"
                )
        return fleet

    def _list_unprovided(self, fleet: FleetWithBackups) -> list[str]:
        return [
            name
            for name in fleet.declared_backups.services
            if name not in self._earlier.services
            or not self._is_readable(fleet.secrets[name_key_secret(name)].keys[0])
            or self._has_only_copy(name)
        ]

    def _has_only_copy(self, service: str) -> bool:
        """Return whether a service's hosts are lost, although a copy host still has its key."""
        state = self._inputs.state
        former = placement.place_services(state.fleet.declaration, state).get(service, set())
        is_expected = not former.isdisjoint(placement.list_pinned(self._inputs.declaration))
        is_lost = bool(former) and not (is_expected or any(map(state.is_reachable, former)))
        return is_lost and bool(self._earlier.copy_role)

    def _is_readable(self, key: SecretKey) -> bool:
        return self._inputs.find_secret(key) is not None and not self._inputs.is_lost(key)

    def _provide(
        self, fleet: FleetWithBackups, key: str, services: Sequence[str]
    ) -> FleetWithBackups:
        """Return the file with the values of the services' secrets, and with their newest backups.

        A host reads the backups. The `reader` is one that already has the access to the location.
        Without it, the command obtains new credentials and sends them along.
        """
        values = {
            name_key_secret(name): backup_keys.choose_service_key(fleet.backup_name, key, name)
            for name in services
        }
        is_rotated = ACCESS_SECRET in self._rotated_secrets
        if not fleet.declared_backups.services or not (services or is_rotated):
            return fleet
        reader = "" if is_rotated or self._place.kind == "folder" else self._find_reader()
        if not reader:
            if self._is_dry_run and self._place.kind == "host":
                warn("a dry run does not read the backups, because it authorizes no SFTP key")
                return replace(fleet, provided_values=values | {ACCESS_SECRET: ""})
            values[ACCESS_SECRET] = self._obtain_access()
        place, access = fleet.backups.place, values.get(ACCESS_SECRET, "")
        locations = {
            name: Location(place=place, key=values[name_key_secret(name)], access=access)
            for name in services
        }
        saved, unread = {}, []
        for name, location in locations.items():
            if not (hosts := [reader] if reader else self._choose_hosts(name)):
                unread.append(name)  # Reading them needs a host's control socket.
            elif backups := [
                item for host in hosts if (item := self._inspect(name, location, host))
            ]:
                saved[name] = max(backups, key=lambda backup: backup.at)
        return replace(
            fleet,
            provided_values=values,
            locations=locations,
            saved=saved,
            unread_backups=tuple(unread),
        )

    def _obtain_access(self) -> str:
        if self._stack is not None and self._stack.uses_instance_roles:
            return "{}"  # An instance's IAM role needs no credentials.
        location = format_location(self._fleet.backups.place)
        if self._recorded is not None and self._recorded.place.rstrip("/") == location:
            return renew_access(self._place, self._fleet.backup_name, self._recorded.access)
        return obtain_access(self._place, self._fleet.backup_name)

    def _find_reader(self) -> str:
        """Return a host that has the access and whose control socket is at hand, or ""."""
        inputs, earlier = self._inputs, self._earlier
        if earlier.place != self._fleet.backups.place:
            return ""
        groups = (inputs.state.get_group(get_key_group(name)) for name in earlier.services)
        secrets = filter(None, (group.secrets.get(earlier.access_name) for group in groups))
        readers = {reader for secret in secrets for reader in secret.readers}
        return min(filter(inputs.state.is_reachable, readers & inputs.sockets), default="")

    def _choose_hosts(self, service: str) -> list[str]:
        inputs = self._inputs
        hosts = placement.list_pinned(inputs.declaration, self._fleet.services[service].roles)
        candidates = hosts & inputs.sockets or inputs.sockets
        if self._fleet.owner != FLEET_FILE and self._place.kind == "folder":
            # The application runs on all hosts, and any of them may have its newest backup.
            return sorted(filter(inputs.state.is_reachable, candidates))
        return list(filter(None, [inputs.choose_contact(candidates)]))

    def _inspect(self, service: str, location: Location, host: str) -> NewestBackup | None:
        request = InspectBackups(service=service, location=location, dry_run=self._is_dry_run)
        try:
            return self._ring.send_to(host, request)
        except DeniedError as error:
            advice = backup_keys.advise_key(self._fleet.backup_name)
            error.next = f"{advice}; or set another backup-to or name"
            raise
        except SteadError as error:
            error.cause += "; nothing was published"
            if self._place.kind == "bucket":
                error.next = f"{BUCKET_ADVICE}; {error.next}" if error.next else BUCKET_ADVICE
            raise
