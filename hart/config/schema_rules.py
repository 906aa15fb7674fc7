"""Validate JSON data against the subset of JSON Schema that schema_document.py accepts.

All violations are reported, in the order of the schema's keywords. A failed `anyOf` or `oneOf` is a
single violation that contains those of each alternative. A keyword applies only to values of its
own type. 1 and 1.0 are equal and are both integers, but 1 and true are not equal.

The jsonschema library does the validation, and is imported on first use. Its messages contain
values, which may be secret, so its errors never leave this module. It cannot fetch a schema,
because every `$ref` is looked up in a table. Four keywords are our own: `pattern` and `uniqueItems`
to bound their cost, `format` so that it does not depend on which optional libraries are installed,
and `multipleOf` because the library's overflows.
"""

from __future__ import annotations

import functools
import ipaddress
import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import date, datetime
from fractions import Fraction
from itertools import groupby
from operator import getitem
from typing import Any, Final
from urllib.parse import quote, unquote

lazy from jsonschema import Draft202012Validator, ValidationError, validators

from hart.config.regex_cost import Pattern, safe_pattern

Node = dict[str, Any]  # A schema or subschema.
Where = tuple[str | int, ...]  # The keys and list indexes that lead to a value.

# This replaces the subschema `false`, whose errors the library reports without a location.
NEVER: Final[Node] = {"not": {}}
# A name such as `db-1.example.org`: at most 253 characters, in labels of at most 63 characters
# that neither start nor end with a hyphen.
HOST_NAME = re.compile(
    r"(?=.{1,253}\Z)[A-Za-z0-9](?:[A-Za-z0-9-]{0,61}[A-Za-z0-9])?(?:\.[A-Za-z0-9](?:[A-Za-z0-9-]{0,61}[A-Za-z0-9])?)*\Z"
)


@dataclass(frozen=True, slots=True)
class Violation:
    """The failure of a value to satisfy one schema keyword."""

    path: Where
    keyword: str  # "False schema" if the schema is `false`.
    bound: Any  # The keyword's value in the schema.
    value: Any
    key: str = ""  # The missing or undeclared key.
    # For `anyOf` and `oneOf`, the violations of each alternative if none matches.
    forms: tuple[tuple[Violation, ...], ...] = ()
    is_name: bool = False  # Whether `value` is a key that `propertyNames` rejected.
    # The schema's `description`, which is easier for users to understand than a pattern.
    meant: str = ""


def violations(
    schema: Node | bool, value: Any, places: Mapping[str, Node], path: Where = ()
) -> Iterator[Violation]:
    """Yield the violations of `schema` by `value`.

    `places` maps JSON pointers to the schemas that a `$ref` can refer to.
    """
    if isinstance(schema, dict):
        # The library would choose its unmodified validator for the draft that `$schema` names.
        schema = {keyword: bound for keyword, bound in schema.items() if keyword != "$schema"}
    validator = _create_validator_class()({"$defs": places}).evolve(schema=schema)
    return _convert_errors(validator.iter_errors(value), value, path)


def _convert_errors(
    errors: Iterable[ValidationError], root_value: Any, root_path: Where
) -> Iterator[Violation]:
    """Convert errors whose paths are relative to `root_value`, which is at `root_path`."""

    def locate(error: ValidationError) -> object:
        return error.relative_path, id(error.schema), error.validator, error.instance

    # The library has one error for each missing key, but none of them names its key.
    for _, same_keyword_errors in groupby(errors, locate):
        error = next(same_keyword_errors)
        path = (*root_path, *error.relative_path)
        value_at_path = functools.reduce(getitem, error.relative_path, root_value)
        is_name = isinstance(value_at_path, dict) and isinstance(error.instance, str)
        for violation in _convert_error(error, path):
            yield replace(violation, is_name=is_name)


def _convert_error(error: Any, path: Where) -> Iterator[Violation]:
    keyword, bound = error.validator, error.validator_value
    schema, value = error.schema, error.instance
    if schema is False or schema is NEVER:
        yield Violation(path, "False schema", bound=False, value=value)
        return
    match keyword:
        case "required":
            for key in bound:
                if key not in value:
                    yield Violation(path, keyword, bound, value, key=key)
        case "dependentRequired":
            for name, needed in bound.items():
                missing = [key for key in needed if name in value and key not in value]
                yield from (Violation(path, keyword, name, value, key=key) for key in missing)
        case "additionalProperties":
            declared = schema.get("properties", {})
            undeclared = [key for key in value if key not in declared]
            yield from (Violation(path, keyword, declared, value, key=key) for key in undeclared)
        case "items":
            yield Violation(path, keyword, len(schema.get("prefixItems", ())), value)
        case "contains" | "minContains" | "maxContains":
            yield Violation(path, "contains", schema["contains"], value)
        case "anyOf" | "oneOf":
            alternatives = groupby(error.context, lambda cause: cause.relative_schema_path[0])
            forms = tuple(tuple(_convert_errors(causes, value, path)) for _, causes in alternatives)
            yield Violation(path, keyword, bound, value, forms=forms)
        case "not":
            meant = bound.get("description", "") if isinstance(bound, dict) else ""
            yield Violation(path, keyword, bound, value, meant=meant)
        case _:
            yield Violation(path, keyword, bound, value, meant=schema.get("description", ""))


@functools.cache
def _create_validator_class() -> Any:
    keywords: dict[str, Callable[..., Any]] = {
        "$ref": _follow_reference,
        "format": _check_format,
        "multipleOf": _check_multiple,
        "pattern": _check_pattern,
        "uniqueItems": _check_uniqueness,
    }
    for keyword in ("anyOf", "oneOf", "prefixItems", "properties"):
        keywords[keyword] = functools.partial(_check_subschemas, keyword)
    return validators.extend(Draft202012Validator, keywords)  # type: ignore[no-untyped-call]


# The following functions take the arguments of the library's keywords: the validator, the keyword's
# value, the value to check, and the schema that has the keyword.


def _follow_reference(validator: Any, reference: str, value: Any, schema: Node) -> Any:
    """Check a value against an entry of the `$defs` that `violations` has made of its `places`."""
    key = pointer(reference).replace("~", "~0").replace("/", "~1")
    check = Draft202012Validator.VALIDATORS["$ref"]
    return check(validator, f"#/$defs/{quote(key)}", value, schema)


def _check_subschemas(keyword: str, validator: Any, bound: Any, value: Any, schema: Node) -> Any:
    if isinstance(bound, dict):
        bound = {key: NEVER if inner is False else inner for key, inner in bound.items()}
    else:
        bound = [NEVER if inner is False else inner for inner in bound]
    return Draft202012Validator.VALIDATORS[keyword](validator, bound, value, schema)


def _check_format(_validator: Any, name: str, value: Any, _schema: Node) -> Any:
    if isinstance(value, str) and not _is_format(value, name):
        yield ValidationError("has another format")


def _check_multiple(validator: Any, bound: float, value: Any, _schema: Node) -> Any:
    if validator.is_type(value, "number") and not _is_multiple(value, bound):
        yield ValidationError("is not a multiple")


def _check_pattern(_validator: Any, text: str, value: Any, _schema: Node) -> Any:
    if isinstance(value, str) and not _matches(value, text):
        yield ValidationError("does not match")


def _check_uniqueness(_validator: Any, is_required: Any, value: Any, _schema: Node) -> Any:
    if is_required and isinstance(value, list) and len(set(map(canonical, value))) < len(value):
        yield ValidationError("has duplicates")


def canonical(value: Any) -> str:
    """Serialize a JSON value for comparison, so that 1 equals 1.0 but not true."""
    if isinstance(value, float) and value.is_integer():
        return str(int(value))
    if isinstance(value, dict):
        items = (f"{json.dumps(key)}:{canonical(inner)}" for key, inner in sorted(value.items()))
        return "{" + ",".join(items) + "}"
    if isinstance(value, list):
        return "[" + ",".join(map(canonical, value)) + "]"
    return json.dumps(value)


def _is_multiple(value: float, bound: float) -> bool:
    try:
        quotient = value / bound
        return quotient == int(quotient)
    except OverflowError:
        return (Fraction(value) / Fraction(bound)).denominator == 1


def _is_format(value: str, name: str) -> bool:
    try:
        return FORMATS[name](value) is not False
    except ValueError:
        return False


def _is_host_name(text: str) -> bool:
    return HOST_NAME.match(text) is not None


def _make_ip_parser(version: str) -> Callable[[str], object]:
    def parse(text: str) -> object:
        return getattr(ipaddress, version)(text)

    return parse


FORMATS: Final[dict[str, Callable[[str], object]]] = {
    "date": date.fromisoformat,
    "date-time": datetime.fromisoformat,
    "hostname": _is_host_name,
    "ipv4": _make_ip_parser("IPv4Address"),
    "ipv6": _make_ip_parser("IPv6Address"),
}


@functools.lru_cache(maxsize=256)
def pattern(text: str) -> Pattern:
    """Compile a pattern, or raise ValueError if matching it could be slow."""
    return safe_pattern(text)


def _matches(value: str, text: str) -> bool:
    return len(value) <= pattern(text).longest and pattern(text).found_in(value)


def pointer(reference: str) -> str:
    """Return the JSON pointer of a `$ref`, decoding any percent escapes."""
    if "%" not in reference:
        return reference
    return unquote(reference)
