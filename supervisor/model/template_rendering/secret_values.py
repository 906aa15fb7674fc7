"""Substitute secret values into a configuration, and remove them from text.

Only templates receive the values. The merged configuration keeps the references, so nothing that is
displayed or sent to other hosts contains a secret.

A secret that has not been read yet does not make the configuration invalid. Existing files are left
unchanged, and a starting service waits.

A file counts as secret if it renders differently with different secret values. This works no matter
how a template encodes them.

The secrets are read in supervisor/model/secrets/.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, Final
from urllib.parse import quote, quote_plus

from hart.config.redacted import REDACTED
from hart.config.schema_messages import SHOWN_MAX
from hart.config.secret_reference import SecretReference, SecretValue, references, with_values
from steadlib.errors import InputError
from supervisor.model.template_rendering.core.binds import NotFedError

# The minimum length of a value to redact. Shorter values occur inside too many ordinary words.
REDACT_MIN_LENGTH: Final = 4
# The ways in which a message may quote a value. `[1:-1]` removes the surrounding quotation marks.
QUOTING_FORMS: Final[tuple[Callable[[str], str], ...]] = (
    str,
    lambda text: json.dumps(text)[1:-1],
    lambda text: json.dumps(text, ensure_ascii=False)[1:-1],
    lambda text: repr(text)[1:-1],
    quote,
    quote_plus,
    # The truncated form used in schema error messages.
    lambda text: json.dumps(text, ensure_ascii=False)[1:-1][: SHOWN_MAX - 1],
    lambda text: quote(text, safe=""),
)


@dataclass(frozen=True, slots=True)
class SecretValues:
    """The secrets that this host has read.

    Attributes:
        values: The value of each secret that was read.
        errors: The error message for each secret that could not be read.
        in_transit: The secrets in `errors` that gossip may still deliver.
        stamps: For each secret in the ring, the time at which its latest value was stored.
        unreadable: The secrets whose last read failed, so that `values` may be outdated.
    """

    values: Mapping[SecretReference, SecretValue] = field(default_factory=dict, repr=False)
    errors: Mapping[SecretReference, str] = field(default_factory=dict)
    in_transit: frozenset[SecretReference] = frozenset()
    stamps: Mapping[SecretReference, float] = field(default_factory=dict)
    unreadable: frozenset[SecretReference] = frozenset()


NO_SECRETS: Final = SecretValues()


class SecretsUnreadError(NotFedError):
    """Some secrets have not been read yet or are unreadable. The service has not failed."""

    def __init__(
        self, subject: str, missing: Collection[SecretReference], secrets: SecretValues
    ) -> None:
        first = min(missing)
        more = f", and {len(missing) - 1} more" if len(missing) > 1 else ""
        reason = secrets.errors.get(first, "still being read")
        super().__init__(subject, f"is waiting for secret {first}{more}: {reason}")
        self.missing = frozenset(missing)
        self.has_read_error = not (self.missing - secrets.in_transit).isdisjoint(secrets.errors)


def substitute_secrets(
    subject: str, config: Mapping[str, object], secrets: SecretValues
) -> dict[str, object]:
    """Return the configuration with secret references replaced by their values.

    Raise SecretsUnreadError if a value is missing.
    """
    referenced = set(references(config).values())
    if missing := referenced - secrets.values.keys():
        raise SecretsUnreadError(subject, missing, secrets)
    return with_values(config, secrets.values) if referenced else dict(config)


def find_secret_files(
    config: Mapping[str, object],
    secrets: SecretValues,
    files: Mapping[str, bytes],
    render: Callable[[Any], Any],
) -> frozenset[str]:
    """Return the paths of the rendered files that contain a secret.

    `render` renders the same files from a different configuration.
    """
    referenced = set(references(config).values())
    if not referenced:
        return frozenset()
    try:
        altered_values = {
            reference: alter_value(secrets.values[reference]) for reference in referenced
        }
        altered_files = render(with_values(config, altered_values))
    except InputError:
        # A template rejected the altered values, so treat every file as secret.
        return frozenset(files)
    return frozenset(path for path, content in files.items() if altered_files.get(path) != content)


def alter_value(value: SecretValue) -> SecretValue:
    """Return a different value of the same type."""
    if isinstance(value, bool):
        return not value
    return value + 1 if isinstance(value, int | float) else f"{value}{REDACTED}"


def list_quoted_forms(values: Iterable[SecretValue]) -> set[str]:
    """Return all the strings as which the values might appear in a message.

    These include the JSON-escaped, URL-encoded and `repr()` forms. Each line of a multiline value
    is also included, because a message may quote just one line.
    """
    texts = [str(value) for value in values if not isinstance(value, bool)]
    parts = {
        part.strip()
        for text in texts
        for part in (text, *text.splitlines())
        if len(part.strip()) >= REDACT_MIN_LENGTH
    }
    return {form(part) for part in parts for form in QUOTING_FORMS}


@lru_cache(maxsize=8)  # A log is redacted line by line.
def _compile_alternatives(texts: tuple[str, ...]) -> re.Pattern[str]:
    return re.compile("|".join(map(re.escape, texts)))


def redact_secrets(value: Any, secrets: Sequence[str]) -> Any:
    """Redact `secrets` throughout a value. They must be sorted longest first."""
    if not secrets:
        return value
    pattern = _compile_alternatives(tuple(secrets))

    def walk(part: Any) -> Any:
        if isinstance(part, str):
            return pattern.sub(REDACTED, part)
        if isinstance(part, Mapping):
            return {key: walk(item) for key, item in part.items()}
        return [walk(item) for item in part] if isinstance(part, (list, tuple)) else part

    return walk(value)
