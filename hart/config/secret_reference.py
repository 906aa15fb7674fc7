"""Parse secret references, such as `password = { secret = "aws-sm:prod/db#password" }`.

A reference is a table whose only key is `secret` and whose value has one of these prefixes. Any
other table is ordinary configuration.

    aws-sm:NAME[#KEY]   AWS Secrets Manager. KEY selects a field of a JSON secret.
    aws-ssm:NAME        AWS Systems Manager Parameter Store.
    file:/PATH          A file on the host, without its trailing newline.
    env:NAME            A variable in the supervisor's environment.
    ring:GROUP/KEY      A service group's secret, stored in the ring
                        and encrypted for selected hosts.

Configuration layers, documents and messages contain only the reference. Callers supply the resolved
values as an argument, and only templates receive them.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from hart.config.schema_messages import name
from steadlib.errors import ConfigError

# Length of a reference, in characters. The longest AWS name has 2,011.
SECRET_REFERENCE_MAX: Final = 2048
AWS_SECRET = "aws-sm"  # noqa: S105  the name of a source, not a password
AWS_PARAMETER = "aws-ssm"
FILE = "file"
ENVIRONMENT = "env"
RING = "ring"
# The valid text after the colon, for each source. See EXAMPLES below.
FORMS: Final = {
    AWS_SECRET: re.compile(r"[A-Za-z0-9/_+=.@:-]+(?:#[^#\s]+)?"),
    AWS_PARAMETER: re.compile(r"[A-Za-z0-9/_.:-]+"),
    # An absolute path without `.` or `..` components and without a trailing slash.
    FILE: re.compile(r"(?!.*/\.{1,2}(?:/|$))/[^\0\n]*[^/\0\n]"),
    ENVIRONMENT: re.compile(r"[A-Za-z_][A-Za-z0-9_]*"),
    RING: re.compile(
        r"[A-Za-z0-9_-]{1,128}\.[A-Za-z0-9_-]{1,128}/[A-Za-z0-9_][A-Za-z0-9._-]{0,127}"
    ),
}
EXAMPLES: Final = {
    AWS_SECRET: "aws-sm:prod/db#password",
    AWS_PARAMETER: "aws-ssm:/prod/db/password",
    FILE: "file:/etc/secrets/db",
    ENVIRONMENT: "env:DB_PASSWORD",
    RING: "ring:web.default/db.password",
}
KEY: Final = "secret"

SecretValue = str | int | float | bool
Path = tuple[str | int, ...]


@dataclass(frozen=True, slots=True, order=True)
class SecretReference:
    """The location of a secret. `key` selects a field of a JSON object, and may be empty."""

    source: str
    name: str
    key: str = ""

    def __str__(self) -> str:
        key_suffix = f"#{self.key}" if self.key else ""
        return f"{self.source}:{self.name}{key_suffix}"


def reference_in(value: Any) -> SecretReference | None:
    """Parse a configuration value as a reference, or return None for an ordinary value.

    Raise ConfigError for a malformed reference. The message omits the text, which might be the
    secret itself.
    """
    if not isinstance(value, Mapping) or len(value) != 1:
        return None
    text = value.get(KEY)
    if not isinstance(text, str):
        return None
    source, colon, location = text.partition(":")
    if not colon or source not in FORMS:
        return None
    if len(text) > SECRET_REFERENCE_MAX or not FORMS[source].fullmatch(location):
        raise ConfigError(
            f"{source} secret",
            "is not a valid reference",
            next=f'write it as {{ secret = "{EXAMPLES[source]}" }}',
        )
    key = ""
    if source == AWS_SECRET:
        location, _, key = location.partition("#")
    return SecretReference(source, location, key)


def is_reference(value: Any) -> bool:
    """Return whether a value is a well-formed reference."""
    try:
        return reference_in(value) is not None
    except ConfigError:
        return False


def references(config: Mapping[str, Any]) -> dict[Path, SecretReference]:
    """Return all references in a configuration, by key path."""
    return dict(_find_references(config, ()))


def new_references(
    before: Mapping[str, Any], after: Mapping[str, Any]
) -> dict[str, SecretReference]:
    """Return the references that a change adds or moves to another key, by dotted key."""
    try:
        previous = references(before)
    except ConfigError:  # A configuration with a malformed reference cannot be in use.
        previous = {}
    # `name` formats a key path as a dotted key.
    return {
        name(path): reference
        for path, reference in references(after).items()
        if previous.get(path) != reference
    }


def _find_references(value: Any, path: Path) -> Iterator[tuple[Path, SecretReference]]:
    try:
        # The top-level table is the configuration itself, and is never a reference.
        reference = reference_in(value) if path else None
    except ConfigError as error:
        raise ConfigError(
            f"cfg.{name(path)}", f"{error.thing} {error.cause}", next=error.next
        ) from None
    if reference is not None:
        yield path, reference
    elif isinstance(value, Mapping):
        for key, inner in value.items():
            yield from _find_references(inner, (*path, key))
    elif isinstance(value, list | tuple):
        for index, inner in enumerate(value):
            yield from _find_references(inner, (*path, index))


def refuse_other_groups(config: Mapping[str, Any], group: str) -> None:
    """Raise ConfigError if `config` refers to another service group's ring secret."""
    for path, reference in references(config).items():
        if reference.source == RING and not reference.name.startswith(f"{group}/"):
            raise ConfigError(
                f"cfg.{name(path)}",
                f"{reference} belongs to another service group",
                next=f"stead config apply --secret {group} {name(path)}",
            )


def with_values(
    config: Mapping[str, Any], values: Mapping[SecretReference, SecretValue]
) -> dict[str, Any]:
    """Return a copy of `config` with the references replaced by their values.

    An unresolved reference becomes an empty string.
    """
    return {key: _replace(value, values) for key, value in config.items()}


def _replace(value: Any, values: Mapping[SecretReference, SecretValue]) -> Any:
    if (reference := reference_in(value)) is not None:
        return values.get(reference, "")
    if isinstance(value, Mapping):
        return {key: _replace(inner, values) for key, inner in value.items()}
    if isinstance(value, list | tuple):
        return [_replace(inner, values) for inner in value]
    return value


def without_references(value: Any) -> Any:
    """Return a copy of `value` without secret references, for sharing with other hosts.

    Return None if `value` is itself a reference.
    """
    if is_reference(value):
        return None
    if isinstance(value, Mapping):
        return {
            key: without_references(inner)
            for key, inner in value.items()
            if not is_reference(inner)
        }
    if isinstance(value, list | tuple):
        return [without_references(inner) for inner in value if not is_reference(inner)]
    return value
