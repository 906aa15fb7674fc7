"""A fleet file together with what `stead apply` adds to it, in the order of the additions.

    FleetFile          what the user has written               fleet_file.py
    FleetWithBackups   with its backups and their secrets      apply/backup_preparation.py
    CompletedFleet     with everything that the file implies   plan/implied/complete.py

Only a `CompletedFleet` can become the declaration that the ring stores.
"""

from __future__ import annotations

from typing import Self

from msgspec import field
from msgspec.structs import asdict

from stead.files.fleet_file import FleetFile
from steadlib.errors import SteadError
from steadlib.messages import from_plain
from supervisor.fleet.core.declaration import DeclaredBackups, ServiceChoices
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.fleet.core.service_backup_record import ServiceRecord
from supervisor.model.backups.tasks import Location, NewestBackup
from supervisor.model.secrets.webhook import SECRETS_GROUP


class FleetWithBackups(FleetFile, frozen=True, kw_only=True):
    """A fleet file with the settings of its backups, and with what they contain."""

    declared_backups: DeclaredBackups = DeclaredBackups()
    implied_secrets: tuple[str, ...] = ()  # The names of the secrets that no [secret] table has.
    # The values of the secrets for backups, by name.
    provided_values: dict[str, str] = field(default_factory=dict)
    # By service, if this command provides its key.
    locations: dict[str, Location] = field(default_factory=dict)
    # By service, if the ring may have lost something of it.
    saved: dict[str, NewestBackup] = field(default_factory=dict)
    unread_backups: tuple[str, ...] = ()  # The services whose backups no host could be asked for.
    # A rename that lacks the backup key is refused later, together with all else that it lacks.
    missing_key: SteadError | None = None
    exposed_secrets: tuple[str, ...] = ()  # They get new values, and not those in the backups.
    moved_backups: tuple[str, ...] = ()  # The services whose new hosts have got their backups.
    restored_services: tuple[str, ...] = ()  # Those whose data this apply replaces.
    # By group, the variables that replace those which a project has in the ring.
    restored_variables: dict[str, dict[str, object]] = field(default_factory=dict)

    @classmethod
    def start_from(cls, fleet: FleetFile) -> Self:
        """Return a file as this type, without any of the additions that it lacks so far."""
        fields = asdict(fleet)
        return cls(**{name: fields[name] for name in cls.__struct_fields__ if name in fields})

    def read_saved_record(self, service: str) -> ServiceRecord:
        """Return the builds and choices that a service's newest backup has recorded."""
        record = self.saved[service].group.record
        return from_plain(record, ServiceRecord, thing=f"the backup of {service}")

    def find_saved_value(self, secret: str) -> str | None:
        """Return the value that a secret has in the newest backup that contains it."""
        if secret in self.exposed_secrets:
            return None
        for name, backup in sorted(self.saved.items(), key=lambda item: -item[1].at):
            group = str(self.services[name].spec.service_group)
            values = {group: backup.group.secrets, SECRETS_GROUP: backup.group.alerts}
            for key in self.secrets[secret].keys if secret in self.secrets else ():
                is_unrelated = str(key) in self.secrets[secret].overwritten
                if key.key in values.get(key.group, {}) and not is_unrelated:
                    return values[key.group][key.key]
        return None


class CompletedFleet(FleetWithBackups, frozen=True, kw_only=True):
    """A fleet file with the settings and secrets that follow from it and from its packages."""

    # By group and key path.
    implied_values: dict[str, dict[tuple[str, ...], object]] = field(default_factory=dict)
    # A project's keys in the proxy's configuration, by path. The fleet file's are implied values.
    proxy_settings: dict[tuple[str, ...], object] = field(default_factory=dict)
    # What each service's package declares.
    needs: dict[str, PackageNeeds] = field(default_factory=dict)
    # The names and the port that each service was given.
    choices: dict[str, ServiceChoices] = field(default_factory=dict)
