"""Convert the arguments and input files of `stead set` to configuration keys.

An uppercase name is an environment variable and belongs in the `env` table. Each value of a secret
is stored in the ring under its own name, `DOTTED_KEY.vTIME`. The configuration refers to it as
`{secret = "ring:GROUP/KEY.vTIME"}`. Changing a secret therefore changes the configuration, so the
change is rolled out with health checks and can be rolled back.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from hart.config import dotenv
from hart.config.dotenv import LineProblem
from hart.config.redacted import redact_url_passwords
from hart.config.secret_names import is_secret
from stead.environments import format_project_command
from stead.hosts.plan_files import flatten
from steadlib.errors import FormatError, LimitError, UsageError

# The limit for a single `stead set`. Each secret has up to five stored values, and all of them must
# fit within RING_DOCUMENTS.
SET_VARIABLES_MAX: Final = 350
VARIABLE_NAME: Final = re.compile(r"[A-Z_][A-Z0-9_]*")
DOTTED_KEY: Final = re.compile(r"[\w-]+(?:\.[\w-]+)*", re.ASCII)
# Python decodes invalid bytes in command-line arguments as surrogates.
INVALID_CHARACTERS: Final = re.compile(r"[\0\ud800-\udfff]")
QUOTING_HINT: Final = "to use the text literally, put the value in single quotes"
REMEDIES: Final = {
    LineProblem.NOT_AN_ASSIGNMENT: "write it as KEY=VALUE, or start it with # to make it a comment",
    LineProblem.NO_VALUE: "add = and the value, or remove the line",
    LineProblem.UNCLOSED_QUOTE: (
        "close the quote, or put the whole value in the other kind of quotes"
    ),
    LineProblem.TYPOGRAPHIC_QUOTES: f"replace them with plain quotes; {QUOTING_HINT}",
    LineProblem.COMMENT_OR_VALUE: (
        "put the value in quotes, or add a space after the # of a comment"
    ),
    LineProblem.UNDEFINED_REFERENCE: f"define that variable above the line; {QUOTING_HINT}",
    LineProblem.UNSUPPORTED_REFERENCE: f"write the resulting value; {QUOTING_HINT}",
    LineProblem.COMMAND: (
        f"remove the line and pipe the output of the command into `stead set KEY`; {QUOTING_HINT}"
    ),
    LineProblem.TOO_LARGE: "use fewer references",
}


def to_config_key(name: str) -> str:
    if not DOTTED_KEY.fullmatch(name):
        raise UsageError(
            "a key of `stead set`",
            "may contain only letters, digits, _, - and .",
            next="correct the key, and repeat the command",
        )
    return f"env.{name}" if VARIABLE_NAME.fullmatch(name) else name


def classify_assignments(
    assignments: Sequence[str], environment: str
) -> tuple[dict[str, str], dict[str, str], list[str]]:
    """Split assignments into plain values, likely secrets, and keys without a value."""
    plain: dict[str, str] = {}
    secret_values: dict[str, str] = {}
    bare_keys: list[str] = []
    for assignment in assignments:
        name, equals, value = assignment.partition("=")
        if name == "PORT":
            raise UsageError(
                "PORT",
                "is derived from the `port` setting, which the reverse proxy also uses",
                next=format_project_command(f"set port={value or 'NUMBER'}", environment),
            )
        if not equals and bare_keys and not VARIABLE_NAME.fullmatch(name):
            raise UsageError(
                bare_keys[-1].removeprefix("env."),
                "is followed by a space instead of =",
                next=format_project_command("set KEY=VALUE", environment),
            )
        if not equals:
            bare_keys.append(to_config_key(name))
        else:
            looks_secret = is_secret(name) or redact_url_passwords(value) != value
            target = secret_values if value and looks_secret else plain
            target[to_config_key(name)] = value
    return plain, secret_values, bare_keys


def from_file(text: str, subject: str) -> dict[str, str]:
    """Parse a `.env` file and return its variables, even empty ones, by configuration key.

    Raise FormatError for an ambiguous line. The error never quotes the file's contents.
    """
    file = dotenv.read(text)
    for line, problem in file.problems.items():
        raise FormatError(
            subject, f"line {line} {problem.value}", next=REMEDIES[problem], line=line
        )
    if not file.values:
        raise FormatError(
            subject,
            "defines no variables",
            next="check that this is the right file and that it contains KEY=VALUE lines",
        )
    return {f"env.{name}": value for name, value in file.values.items()}


def validate_values(values: Mapping[str, str]) -> None:
    """Reject too many values, or values that cannot be passed to a process unchanged."""
    if len(values) > SET_VARIABLES_MAX:
        cause = f"got {len(values)} variables, but the limit is {SET_VARIABLES_MAX}"
        raise LimitError(
            "stead set",
            cause,
            next="move non-secret settings to the [env] table in habitat/default.toml",
        )
    for key, value in values.items():
        if INVALID_CHARACTERS.search(value):
            subject = f"the value of {key.removeprefix('env.')}"
            raise FormatError(
                subject,
                "contains a NUL byte or is not UTF-8 text",
                next="encode it as text, for example with base64",
            )


def unflatten(values: Mapping[str, object]) -> dict[str, Any]:
    """Convert dotted keys to nested tables."""
    root_table: dict[str, Any] = {}
    for key, value in values.items():
        *tables, last_name = key.split(".")
        table = root_table
        for name in tables:
            table = table.setdefault(name, {})
            if not isinstance(table, dict):
                raise UsageError(
                    f"key {key}", f"is nested under {name}, which is also assigned a value"
                )
        table[last_name] = value
    return root_table


def list_for_display(table: Mapping[str, object]) -> list[tuple[str, Any]]:
    """Return sorted (name, value) pairs for display, with secrets masked."""
    rows: list[tuple[str, Any]] = []
    for key, value in sorted(flatten(table), key=lambda row: row[0]):
        is_masked = isinstance(value, Mapping) or is_secret(key)  # A mapping refers to a secret.
        rows.append((key.removeprefix("env."), "***" if is_masked else redact_url_passwords(value)))
    return rows


def map_keys_to_secret_names(table: Mapping[str, object]) -> dict[str, str]:
    """Map each configuration key that refers to a secret in the ring to that secret's name."""
    references = {
        key: str(value["secret"]) for key, value in flatten(table) if isinstance(value, Mapping)
    }
    return {
        key: reference.partition("/")[2]
        for key, reference in references.items()
        if reference.startswith("ring:")
    }
