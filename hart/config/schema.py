"""Validate and redact a package's configuration according to its schema.

Schemas use a subset of JSON Schema Core and Validation, Draft 2020-12, with two extensions.
`"secret": true` marks a value that is never displayed, and `"reload": true` marks a value that
takes effect without a restart. On a table or a list, both apply to the entire content.

Validation follows these rules:
- A table with `properties` rejects other keys unless `additionalProperties` allows them. A table
  without `properties` accepts any key.
- Only the keywords and formats in `hart/config/schema_document.py` are allowed.
- A `$ref` must point to `#/…` in the same document, and must not be recursive.
- A `pattern` must be cheap to match (see hart/config/regex_cost.py). A string that exceeds the
  pattern's length limit is invalid.
- TOML dates are treated as strings. NaN and infinities are invalid.
- A secret reference (see secret_reference.py) is validated by its resolved value. An unresolved
  reference satisfies every rule.

Problems name the dotted key and never include a secret value.

Users without access to secrets can see a value if the schema declares its key and does not mark it
secret. They can see the value of an undeclared key only if it is marked `"secret": false`.

The `nodes` of a value are the subschemas that describe it, and `SchemaDocument.in_place` adds those
that apply through `$ref`, `allOf` and similar keywords. The function `name` formats a key path as a
dotted key.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime, time
from typing import Any, Final

from msgspec import Struct

from hart.config.redacted import REDACTED, redact_url_passwords
from hart.config.schema_document import SchemaDocument, read_document
from hart.config.schema_messages import ANY, MISSING, explain, name, unknown_key
from hart.config.schema_rules import Node, Violation
from hart.config.secret_reference import (
    Path,
    SecretReference,
    SecretValue,
    is_reference,
    references,
    with_values,
)
from steadlib.errors import LimitError
from steadlib.limits import CONFIG_DEPTH

CONFIG_PROBLEMS_MAX: Final = 100  # Problems per report.
UNKNOWN: Final = SchemaDocument({}, {})  # The empty schema, used for packages that have none.
# One part of a dotted key, either quoted or bare. `a."b.c"` has the parts `a` and `"b.c"`.
WORD = re.compile(r'"(?:[^"\\]|\\.)*"|[^."]+')
# Keywords whose result for a table depends on the values inside it.
WHOLE: Final = frozenset({"anyOf", "oneOf", "not", "enum", "const", "uniqueItems", "contains"})


@dataclass(frozen=True, slots=True)
class Problem:
    """A validation error.

    `key` is a dotted key such as `users[0].name`, or empty if the error concerns the whole
    configuration.
    """

    key: str
    message: str

    def __str__(self) -> str:
        return f"cfg.{self.key}: {self.message}" if self.key else f"cfg: {self.message}"

    @property
    def is_missing(self) -> bool:
        """Whether the problem is only that a required value is missing."""
        return self.message == MISSING


class _Marked(Struct, frozen=True):
    """The paths of the keys marked as secret, relative to a value.

    In a path, `*` matches every list item, and every table key that is not in `declared`.
    """

    keys: Sequence[Path]
    declared: Sequence[Path]

    @property
    def here(self) -> bool:
        """Whether the value itself is marked."""
        return () in self.keys

    def below(self, key: str | int) -> _Marked:
        """Return the marked paths relative to the child `key`."""
        matching_keys = (key,) if (key,) in self.declared else (key, ANY)
        return _Marked(
            keys=[path[1:] for path in self.keys if path and path[0] in matching_keys],
            declared=[path[1:] for path in self.declared if path and path[0] in matching_keys],
        )


class _MarkedKeys:
    """The dotted keys that a schema marks as `secret` or `reload`.

    In a dotted key, `*` stands for every list item or every undeclared key of a table. For example,
    if the table `env` declares `PORT` and marks its `additionalProperties` as secret, `secrets`
    contains `env.*`. `declared` then contains `env.PORT`, which `env.*` does not match.
    """

    def __init__(self, document: SchemaDocument) -> None:
        self.secrets: set[str] = set()
        self.reloads: set[str] = set()
        self.declared: set[str] = set()
        self._document = document
        self._collect([document.root], ())

    def _collect(self, nodes: list[Node], path: tuple[str, ...]) -> None:
        document = self._document
        applicable = document.in_place(nodes)
        for mark, marked_keys in (("secret", self.secrets), ("reload", self.reloads)):
            is_marked = any(node.get(mark) is True for node in applicable)
            # At the root, `secret` covers every key, and `reload` is ignored.
            if is_marked and (path or mark == "secret"):
                marked_keys.add(name(path or (ANY,)))
        schemas_by_key = document.properties(applicable)
        undeclared_key_schemas = document.others(applicable)
        # Exempt the declared keys from this table's `*`, unless the whole table is secret.
        if undeclared_key_schemas and name(path or (ANY,)) not in self.secrets:
            self.declared |= {name((*path, key)) for key in schemas_by_key}
        for key, children in schemas_by_key.items():
            self._collect(children, (*path, key))
        list_item_schemas = document.entries(applicable)
        for children in (undeclared_key_schemas, list_item_schemas):
            if children:
                self._collect(children, (*path, ANY))


@dataclass(frozen=True, slots=True)
class Schema:
    """A loaded schema."""

    thing: str  # The name of the schema file in error messages.
    _document: SchemaDocument = field(repr=False)
    _validator: Callable[[Any], Iterator[Violation]] = field(repr=False)
    _secrets: frozenset[str] = field(repr=False)
    _reloads: frozenset[str] = field(repr=False)
    _declared: frozenset[str] = field(default=frozenset(), repr=False)

    @classmethod
    def load(cls, text: str, *, thing: str) -> Schema:
        """Load a schema from the text of a config.schema.json file.

        Raise a ConfigError that locates the mistake, or LimitError if a limit is exceeded.
        """
        document = read_document(text, thing)
        marks = _MarkedKeys(document)
        return cls(
            thing,
            document,
            document.violations,
            frozenset(marks.secrets),
            frozenset(marks.reloads),
            frozenset(marks.declared),
        )

    @property
    def document(self) -> SchemaDocument:
        """The parsed schema, for callers that traverse it alongside a configuration."""
        return self._document

    def keys(self) -> set[str]:
        """Return the top-level keys that the schema declares."""
        return set(self._document.properties(self._document.in_place([self._document.root])))

    def check(
        self,
        config: Mapping[str, Any],
        *,
        complete: bool = True,
        values: Mapping[SecretReference, SecretValue] | None = None,
    ) -> list[Problem]:
        """Validate `config` and return up to CONFIG_PROBLEMS_MAX problems, sorted by key.

        If `complete` is false, missing required keys are ignored because a later layer may add
        them. `values` contains the secrets that have been resolved.
        """
        try:
            problems = self._find_problems(config, values or {}, complete=complete)
        except RecursionError:
            raise LimitError(
                self.thing, "the configuration is nested too deeply to validate"
            ) from None
        sorted_problems = sorted(problems, key=lambda problem: (problem.key, problem.message))
        return sorted_problems[:CONFIG_PROBLEMS_MAX]

    def _find_problems(
        self,
        config: Mapping[str, Any],
        resolved: Mapping[SecretReference, SecretValue],
        *,
        complete: bool,
    ) -> Collection[Problem]:
        problems: dict[Problem, None] = {}  # This serves as an ordered set.
        secret_references = references(config)
        # A value from a secret reference is secret even if the schema does not mark it.
        secret_paths = _Marked(
            [*map(split_dotted_key, self._secrets), *secret_references],
            [*map(split_dotted_key, self._declared)],
        )
        unresolved = [
            path for path, reference in secret_references.items() if reference not in resolved
        ]
        resolved_config = with_values(config, resolved) if secret_references else config
        data = _convert_to_json(resolved_config, path=(), problems=problems)
        # Non-finite numbers have been reported and replaced by None, so ignore their violations.
        reported_keys = {problem.key for problem in problems}
        _report_unknown_keys(
            self._document, data, [self._document.root], path=(), problems=problems
        )
        for violation in self._validator(data):
            if _depends_on_unresolved_secret(violation.path, violation.keyword, unresolved):
                continue
            if complete or violation.keyword not in ("required", "dependentRequired"):
                # `is_name` means that a key is invalid rather than a value. Keys are never secret.
                is_secret = not violation.is_name and _is_secret(violation.path, secret_paths)
                key, message = explain(violation, secret=is_secret)
                if key not in reported_keys:
                    problems[Problem(key, message)] = None
            if len(problems) >= CONFIG_PROBLEMS_MAX:
                break
        return problems

    def secrets(self) -> set[str]:
        """Return the dotted keys that are marked `"secret": true`.

        A `*` matches any list item, or any key of a table that allows arbitrary keys.
        """
        return set(self._secrets)

    def declared(self) -> set[str]:
        """Return the declared dotted keys that a secret `*` in the same table does not match.

        Whether these keys are secret depends only on their own schemas.
        """
        return set(self._declared)

    def reloads(self) -> set[str]:
        """Return the dotted keys that are marked `"reload": true`."""
        return set(self._reloads)


def default_problems(default: Mapping[str, Any], schema: Schema) -> list[Problem]:
    """Validate a package's default.toml, which may leave required keys to the operator."""
    return schema.check(default, complete=False)


def redact(
    config: Mapping[str, Any], secrets: Collection[str], declared: Collection[str] = ()
) -> dict[str, Any]:
    """Return a copy of `config` with secret values and URL passwords redacted.

    Secret references are kept, because they are not secret themselves. `declared` lists the keys
    that a `*` in `secrets` does not match.
    """
    return _redact_table(
        config,
        _Marked(
            [split_dotted_key(key) for key in secrets if key],
            [split_dotted_key(key) for key in declared],
        ),
    )


def _redact_table(table: Mapping[str, object], secret_paths: _Marked) -> dict[str, object]:
    return {key: _redact(value, secret_paths.below(key)) for key, value in table.items()}


def _redact(value: Any, secret_paths: _Marked) -> Any:
    if secret_paths.keys and is_reference(value):
        return dict(value)
    if secret_paths.here:
        return REDACTED
    if isinstance(value, Mapping):
        return _redact_table(value, secret_paths)
    if isinstance(value, list | tuple):
        return [_redact(inner, secret_paths.below(ANY)) for inner in value]
    return redact_url_passwords(value)


def public_values(config: Mapping[str, Any], schema: Schema | None) -> dict[str, Any]:
    """Return a copy of `config` for users who may not read secrets.

    All keys are kept, but values are redacted unless the schema shows that they are not secret.
    Secret references are kept, because they are not secret themselves.
    """
    document = schema.document if schema is not None else UNKNOWN
    public = _redact_private(document, config, [document.root], is_declared=False, is_public=False)
    # A result that is not a table means that the whole configuration is marked secret.
    return public if isinstance(public, dict) else redact(config, {ANY})


def _redact_private(
    document: SchemaDocument, value: Any, nodes: list[Node], *, is_declared: bool, is_public: bool
) -> Any:
    """Redact the parts of `value` that are not public.

    `is_declared` is true if the schema declares the value's key. `is_public` is true if an
    enclosing table or list is marked `"secret": false`.
    """
    if is_reference(value):
        return dict(value)
    applicable = document.in_place(nodes)
    marks = {node["secret"] for node in applicable if "secret" in node}
    if True in marks:
        return REDACTED
    is_public = is_public or False in marks
    if isinstance(value, Mapping):
        declared, additional = document.properties(applicable), document.others(applicable)
        return {
            key: _redact_private(
                document,
                inner,
                declared.get(key, additional),
                is_declared=key in declared,
                is_public=is_public,
            )
            for key, inner in value.items()
        }
    if isinstance(value, list | tuple) and (is_declared or is_public):
        return [
            _redact_private(
                document,
                inner,
                document.entries(applicable),
                is_declared=is_declared,
                is_public=is_public,
            )
            for inner in value
        ]
    return redact_url_passwords(value) if is_declared or is_public else REDACTED


def unmarked(config: Mapping[str, Any], marks: set[str] | frozenset[str]) -> dict[str, Any]:
    """Return the values that are not covered by `marks`, by dotted key.

    `marks` holds dotted keys, such as those from `Schema.reloads`. An empty table or list is
    omitted if a mark points into it. For example, the mark `env.*` omits an empty table `env`, so
    that adding its first key does not change the result.
    """
    values: dict[str, object] = {}
    _collect_unmarked(config, (), [split_dotted_key(key) for key in marks], values)
    return values


def _collect_unmarked(
    value: Any, path: tuple[str | int, ...], marks: list[tuple[str, ...]], values: dict[str, object]
) -> None:
    """Add the unmarked values below `path` to `values`. `marks` is relative to `value`."""
    if () in marks:  # The value itself is marked.
        return
    has_marked_items = isinstance(value, list | tuple) and any(mark[0] == ANY for mark in marks)
    if isinstance(value, Mapping) and value:
        for key, inner in value.items():
            _collect_unmarked(
                inner, (*path, key), [mark[1:] for mark in marks if mark[0] in (key, ANY)], values
            )
    elif has_marked_items:
        for index, inner in enumerate(value):
            _collect_unmarked(
                inner, (*path, index), [mark[1:] for mark in marks if mark[0] == ANY], values
            )
    elif path and not (marks and isinstance(value, Mapping)):
        # This is a scalar, an unmarked list, or an empty table that no mark points into.
        values[name(path)] = value


def split_dotted_key(key: str) -> tuple[str, ...]:
    words = WORD.findall(key)
    return tuple(json.loads(word) if word.startswith('"') else word for word in words)


def _depends_on_unresolved_secret(path: Path, keyword: str, unresolved: Sequence[Path]) -> bool:
    """Return whether a violation could be caused by an unresolved secret."""
    return any(
        path == secret or (keyword in WHOLE and path == secret[: len(path)])
        for secret in unresolved
    )


def _is_secret(path: Path, secret_paths: _Marked) -> bool:
    """Return whether the value at `path` is a secret, is inside one, or contains one."""
    for part in path:
        if secret_paths.here:
            break
        secret_paths = secret_paths.below(part)
    return bool(secret_paths.keys)


def _report_unknown_keys(
    document: SchemaDocument,
    value: Any,
    nodes: list[Node],
    path: tuple[str | int, ...],
    problems: dict[Problem, None],
) -> None:
    """Add a problem to `problems` for each undeclared key."""
    applicable = document.in_place(nodes)
    if isinstance(value, dict):
        declared, additional = document.properties(applicable), document.others(applicable)
        is_closed = bool(declared) and not any(
            "additionalProperties" in node for node in applicable
        )
        for key, inner in value.items():
            if key in declared:
                _report_unknown_keys(document, inner, declared[key], (*path, key), problems)
            elif is_closed and len(problems) < CONFIG_PROBLEMS_MAX:
                # The key may belong one level deeper, in one of this table's declared tables.
                nested_matches = [
                    name((*path, table, key))
                    for table, nodes in declared.items()
                    if key in document.properties(document.in_place(nodes))
                ]
                message = unknown_key(key, declared, nested_matches)
                problems[Problem(name((*path, key)), message)] = None
            elif additional:
                _report_unknown_keys(document, inner, additional, (*path, key), problems)
    elif isinstance(value, list) and (entries := document.entries(applicable)):
        for index, inner in enumerate(value):
            _report_unknown_keys(document, inner, entries, (*path, index), problems)


def _convert_to_json(value: Any, path: tuple[str | int, ...], problems: dict[Problem, None]) -> Any:
    """Convert a value to JSON types.

    Dates become strings. NaN and infinities are added to `problems`.
    """
    if len(path) > CONFIG_DEPTH:
        raise LimitError(
            "configuration",
            f"is nested more than {CONFIG_DEPTH} levels deep",
            next="reduce the nesting",
        )
    if isinstance(value, Mapping):
        return {
            str(key): _convert_to_json(inner, (*path, key), problems)
            for key, inner in value.items()
        }
    if isinstance(value, list | tuple):
        return [
            _convert_to_json(inner, (*path, index), problems) for index, inner in enumerate(value)
        ]
    if isinstance(value, datetime | date | time):
        return value.isoformat()
    if isinstance(value, float) and not math.isfinite(value):
        problems[Problem(name(path), "is not a finite number")] = None
        return None  # NaN would fail every comparison.
    return value
