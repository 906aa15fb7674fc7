"""Track the secrets in a service's rendered files, and redact them from its output.

A starting service gets the latest values. A running service keeps its values until its turn in the
group comes (see groups/turns.py), even if its files are rerendered for another reason. This
prevents a rotated password from restarting all members at once. A secret that becomes unreadable
also keeps its last value.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from hart.config.redacted import REDACTED
from hart.config.secret_reference import RING, SecretReference, SecretValue, references
from steadlib.errors import InputError
from supervisor.base import clock
from supervisor.model.secrets import sealed
from supervisor.model.template_rendering.secret_values import SecretsUnreadError, SecretValues
from supervisor.model.template_rendering.secrets import make_redactor

if TYPE_CHECKING:
    from supervisor.service.instance import Service

# The number of a service's former configurations whose values can still be redacted from its logs.
MAX_FORMER_CONFIGS: Final = 50


class SecretsInUse:
    """The secret values with which one service's files were rendered."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._values_in_use: Mapping[SecretReference, SecretValue] = {}
        # When each value in use was stored, by GROUP/KEY. Only secrets in the ring have a stamp.
        self.stamps: Mapping[str, float] = {}
        self._created_at = clock.wall()
        self._config_in_use: Mapping[str, object] | None = None
        # Each has the Unix time at which it was replaced. The oldest comes first.
        self._former_configs: deque[tuple[Mapping[str, object], float]] = deque()
        self._forgotten_until = 0.0  # Earlier output may contain values of other configurations.

    @property
    def former_configs(self) -> list[Mapping[str, object]]:
        """The configurations that the service has had, which the ring may no longer store."""
        return [config for config, _ in self._former_configs]

    def _remember(self, config: Mapping[str, object]) -> None:
        if self._config_in_use is not None and self._config_in_use != config:
            self._former_configs.append((self._config_in_use, clock.wall()))
        if len(self._former_configs) > MAX_FORMER_CONFIGS:
            _, self._forgotten_until = self._former_configs.popleft()
        self._config_in_use = config

    def get_values(self, *, starting: bool) -> SecretValues:
        """Return the secret values to render with."""
        newest = self._service.host.secrets.values
        return (
            newest if starting else replace(newest, values={**newest.values, **self._values_in_use})
        )

    def record_used(self, config: Mapping[str, object], available: SecretValues) -> None:
        """Record the secrets used by files that were rendered from `config`."""
        self._remember(config)
        used_references = set(references(config).values())
        self._values_in_use = {
            reference: available.values[reference]
            for reference in used_references
            if reference in available.values
        }
        self.update_stamps()
        self._service.host.secrets.set_references(self._service.name, used_references)

    def update_stamps(self) -> None:
        """Adopt the latest stamp of each secret whose latest value is in use."""
        newest = self._service.host.secrets.values
        stamps = {
            secret.name: newest.stamps.get(secret, 0.0)
            for secret in self._values_in_use
            if secret.source == RING
        }
        for reference, value in self._values_in_use.items():
            is_outdated = newest.values.get(reference) != value or reference in newest.unreadable
            if is_outdated and reference.source == RING:
                stamps[reference.name] = self.stamps.get(reference.name, 0.0)
        self.stamps = stamps

    @contextmanager
    def fetch_if_missing(self) -> Iterator[None]:
        """Ask the host to fetch any secrets that rendering in the `with` block lacks.

        The error still propagates. The service retries once the secrets have been read.
        """
        try:
            yield
        except SecretsUnreadError as error:
            self._service.host.secrets.set_references(
                self._service.name, {*self._values_in_use, *error.missing}
            )
            raise

    def prefetch(self, config: Mapping[str, object]) -> None:
        """Request the secrets of an adopted process, whose files will soon be rerendered."""
        self._remember(config)
        self._service.host.secrets.set_references(
            self._service.name, set(references(config).values())
        )

    @property
    def has_unread_secrets(self) -> bool:
        """Whether the process has secrets that this supervisor has not read and cannot redact."""
        cfg = self._service.run.cfg
        known_values = self._service.host.secrets.values.values
        return cfg is not None and any(
            reference not in known_values and reference not in self._values_in_use
            for reference in references(cfg).values()
        )

    def redact(self, text: str) -> str:
        """Redact the secrets in output from the service or one of its hooks.

        Values that only administrators may see are replaced with their names.
        """
        if not text:
            return text
        return self.make_redactor()(text)

    def make_redactor(
        self,
        previous_configs: Iterable[Mapping[str, object]] = (),
        former_secrets: Iterable[str] = (),
    ) -> Callable[[str], str]:
        """Return a reusable function that redacts text as `redact` does.

        The arguments are the earlier configurations and secrets that the service may have had when
        it wrote the text.
        """
        if self.has_unread_secrets or self._service.run.cfg is None:
            # Redact everything, because it is not yet known which parts are secret.
            return lambda _: REDACTED
        return make_redactor(
            self._service.run, self._service.host.journal.redactor, previous_configs, former_secrets
        )

    def get_redactable_since(self, previous_configs: Iterable[Mapping[str, object]]) -> float:
        """Return the Unix time since which the output can contain only known secrets.

        Older output may contain previous values of a secret, which are not stored, or the secrets
        of a configuration that has left the group's history.
        """
        host = self._service.host
        records = host.records
        current_references = set(references(self._service.run.cfg or {}).values())

        def had_one_value(reference: SecretReference) -> bool:
            # Only secrets that are stored in the ring have a known number of versions.
            if reference.source != RING:
                return False
            # The name has the form `GROUP/NAME`.
            record = records.get(sealed.record_key(*reference.name.split("/", 1)))
            is_first_version = record is not None and record.version.major == 1
            return reference in current_references and is_first_version

        all_references = current_references.union(
            *(references(config).values() for config in previous_configs)
        )
        has_all_configs = host.group_configs.has_all_versions(self._service.spec.service_group)
        if has_all_configs and all(map(had_one_value, all_references)):
            return self._forgotten_until
        return max(self._created_at, self._forgotten_until, host.secrets.forgotten_until)

    def redact_error(self, text: str) -> str:
        """Redact the text of an unexpected error so that any user may read it."""
        with suppress(Exception):  # The error being reported may have come from this very code.
            return make_redactor(self._service.run, self._service.host.journal.redactor)(text)
        return REDACTED

    @property
    def has_changed_secrets(self) -> bool:
        """Whether the host has read a secret value that differs from the one in use."""
        newest = self._service.host.secrets.values.values
        return any(
            newest.get(secret, value) != value for secret, value in self._values_in_use.items()
        )

    @contextmanager
    def try_latest(self) -> Iterator[None]:
        """Render with the latest values from now on, unless the `with` block fails."""
        self._service.host.journal.write("service", self._service.name, "applying a changed secret")
        old_values, self._values_in_use = self._values_in_use, {}
        try:
            yield
        except Exception as error:
            self._values_in_use = old_values
            if isinstance(error, InputError):
                self._service.secret_trial.on_rejection(str(error))
            raise
