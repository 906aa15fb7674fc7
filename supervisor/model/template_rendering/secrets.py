"""Redact a service's sensitive values from messages.

Secrets are the values that the service's schema marks as secret, and those that this host has read
because a configuration refers to them. They are redacted for all readers (see secret_values.py).
Values that the schema does not declare are hidden only from readers without access to secrets (see
disclosure.py).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Any, Protocol

from msgspec import Struct

from hart.config.redacted import redact_url_passwords
from hart.config.schema_messages import name
from hart.config.secret_reference import Path, SecretValue
from steadlib.errors import InputError
from supervisor.base.journal.redaction import Redactor
from supervisor.model.template_rendering.disclosure import (
    Disclosure,
    PackageWithSchema,
    redact_config,
)
from supervisor.model.template_rendering.secret_values import list_quoted_forms, redact_secrets


class ConfiguredService(Protocol):
    """A service with its release and configuration.

    `known_secret_texts` holds the quoted forms of the secret values that this host has read.
    """

    @property
    def prepared(self) -> PackageWithSchema | None: ...
    @property
    def cfg(self) -> Mapping[str, object] | None: ...
    @property
    def known_secret_texts(self) -> Collection[str]: ...


class CandidateConfiguration(Struct, frozen=True):
    """A configuration that is not yet in effect for any service."""

    prepared: PackageWithSchema
    cfg: Mapping[str, object]
    known_secret_texts: Collection[str]


def make_redactor(
    service: ConfiguredService,
    redactor: Redactor,
    previous_configs: Iterable[Mapping[str, object]] = (),
    former_secrets: Iterable[str] = (),
) -> Callable[[str], str]:
    """Return a function that redacts a service's values so any reader may see a text.

    `redactor` redacts the values that the schema does not declare. `previous_configs` holds earlier
    configurations, whose values may also appear, as may the texts of `former_secrets`.
    """
    configurations: list[ConfiguredService] = [
        CandidateConfiguration(service.prepared, cfg, ())
        for cfg in previous_configs
        if service.prepared is not None
    ]
    configurations.append(service)
    texts = {text for configuration in configurations for text in list_secret_texts(configuration)}
    secrets = sorted(texts.union(former_secrets), key=len, reverse=True)
    undeclared_values = {
        text: key
        for configuration in configurations
        for text, key in map_undeclared_texts(configuration).items()
    }

    def redact(text: str) -> str:
        text = redactor.redact(redact_secrets(text, secrets), undeclared_values)
        return str(redact_url_passwords(text))  # A program may print a secret URL in another form.

    return redact


def copy_redacted_error(error: InputError, redact: Callable[[str], str]) -> InputError:
    """Return a redacted copy of an error, since template helpers may quote bad values."""
    data = {
        key: redact(value) if isinstance(value, str) else value for key, value in error.data.items()
    }
    return type(error)(
        redact(error.thing),
        redact(error.cause),
        next=redact(error.next),
        error_code=error.error_code,
        **data,
    )


def list_secret_texts(service: ConfiguredService) -> list[str]:
    """Return all quoted forms of a service's secrets, longest first."""
    texts = set(service.known_secret_texts)
    if service.prepared is not None and service.cfg is not None:
        redacted_config = redact_config(service.prepared, service.cfg, Disclosure.UNMARKED)
        texts |= list_quoted_forms(
            value for _, value in iter_hidden_values(service.cfg, redacted_config)
        )
    return sorted(texts, key=len, reverse=True)


def map_undeclared_texts(service: ConfiguredService) -> dict[str, str]:
    """Map the quoted forms of administrator-only values to their dotted keys."""
    if service.prepared is None or service.cfg is None:
        return {}
    admin_view = redact_config(service.prepared, service.cfg, Disclosure.UNMARKED)
    public_view = redact_config(service.prepared, service.cfg, Disclosure.PUBLIC)
    return {
        text: name(path)
        for path, value in iter_hidden_values(admin_view, public_view)
        for text in list_quoted_forms([value])
        # Every message names the service, so hiding such a value would only reveal it.
        if text != service.prepared.package.ident.name
    }


def iter_hidden_values(
    original: Any, redacted: Any, path: Path = ()
) -> Iterator[tuple[Path, SecretValue]]:
    """Yield the path and value of each scalar in `original` that is hidden in `redacted`.

    Apart from the hidden values, both must have the same structure.
    """
    if isinstance(original, Mapping):
        for key, value in original.items():
            counterpart = redacted[key] if isinstance(redacted, Mapping) else redacted
            yield from iter_hidden_values(value, counterpart, (*path, key))
    elif isinstance(original, (list, tuple)):
        for index, value in enumerate(original):
            counterpart = redacted[index] if isinstance(redacted, (list, tuple)) else redacted
            yield from iter_hidden_values(value, counterpart, (*path, index))
    elif original != redacted and not isinstance(original, bool):
        yield path, original if isinstance(original, SecretValue) else str(original)
