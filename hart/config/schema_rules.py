"""Validate JSON data against the subset of JSON Schema that schema_document.py accepts.

All violations are reported, in the order of the schema's keywords. A failed `anyOf` or `oneOf` is a
single violation that contains those of each alternative. A keyword applies only to values of its
own type. 1 and 1.0 are equal and are both integers, but 1 and true are not equal.

The implementation follows JSON Schema Core and Validation 2020-12, and the tests compare it with
the jsonschema library. That library is not used because importing it would take longer than the
rest of `stead plan check`.
"""

from __future__ import annotations

import functools
import ipaddress
import json
import operator
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from datetime import date, datetime
from fractions import Fraction
from typing import Any, Final
from urllib.parse import unquote

from hart.config.regex_cost import Pattern, safe_pattern

Node = dict[str, Any]  # A schema or subschema.
Where = tuple[str | int, ...]  # The keys and list indexes that lead to a value.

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
    if schema is False:
        yield Violation(path, "False schema", bound=False, value=value)
    if not isinstance(schema, dict):
        return
    for keyword, bound in schema.items():
        if keyword in _VALUE_KEYWORDS:
            kind, predicate = _VALUE_KEYWORDS[keyword]
            if _is_kind(value, kind) and not predicate(value, bound):
                yield Violation(path, keyword, bound, value, meant=schema.get("description", ""))
        elif keyword in _NESTED_KEYWORDS:
            kind, rule = _NESTED_KEYWORDS[keyword]
            if _is_kind(value, kind):
                yield from rule(schema, value, places, path)


def _is_valid(schema: Node | bool, value: Any, schemas_by_pointer: Mapping[str, Node]) -> bool:
    return next(violations(schema, value, schemas_by_pointer), None) is None


def _is_kind(value: Any, kind: str) -> bool:
    if kind == "number":
        return isinstance(value, int | float) and not isinstance(value, bool)
    if kind == "integer":
        return _is_kind(value, "number") and (isinstance(value, int) or value.is_integer())
    return isinstance(value, _KINDS[kind])


_KINDS: Final = {
    "any": object,
    "string": str,
    "boolean": bool,
    "array": list,
    "object": dict,
    "null": type(None),
}


def _has_type(value: Any, kinds: str | list[str]) -> bool:
    if isinstance(kinds, str):
        return _is_kind(value, kinds)
    return any(_is_kind(value, kind) for kind in kinds)


def _is_multiple(value: float, bound: float) -> bool:
    try:
        quotient = value / bound
        return quotient == int(quotient)
    except OverflowError:
        return (Fraction(value) / Fraction(bound)).denominator == 1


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


def _is_one_of(value: Any, choices: list[Any]) -> bool:
    if value not in choices:
        return False
    # Python considers 1 equal to True, so confirm the match for anything but a string.
    return isinstance(value, str) or canonical(value) in map(canonical, choices)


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


# Keywords that test the value directly, each with the type it applies to and a predicate.
_VALUE_KEYWORDS: Final[dict[str, tuple[str, Callable[[Any, Any], bool]]]] = {
    "type": ("any", _has_type),
    "enum": ("any", _is_one_of),
    "const": ("any", lambda value, bound: _is_one_of(value, [bound])),
    "minimum": ("number", operator.ge),
    "maximum": ("number", operator.le),
    "exclusiveMinimum": ("number", operator.gt),
    "exclusiveMaximum": ("number", operator.lt),
    "multipleOf": ("number", _is_multiple),
    "minLength": ("string", lambda value, bound: len(value) >= bound),
    "maxLength": ("string", lambda value, bound: len(value) <= bound),
    "pattern": ("string", _matches),
    "format": ("string", _is_format),
    "minItems": ("array", lambda value, bound: len(value) >= bound),
    "maxItems": ("array", lambda value, bound: len(value) <= bound),
    "uniqueItems": (
        "array",
        lambda value, bound: not bound or len(set(map(canonical, value))) == len(value),
    ),
    "minProperties": ("object", lambda value, bound: len(value) >= bound),
    "maxProperties": ("object", lambda value, bound: len(value) <= bound),
}


def _check_ref(
    schema: Node, value: Any, schemas_by_pointer: Mapping[str, Node], path: Where
) -> Iterator[Violation]:
    return violations(schemas_by_pointer[pointer(schema["$ref"])], value, schemas_by_pointer, path)


def pointer(reference: str) -> str:
    """Return the JSON pointer of a `$ref`, decoding any percent escapes."""
    if "%" not in reference:
        return reference
    return unquote(reference)


def _check_required(
    schema: Node, value: Node, _schemas_by_pointer: Mapping[str, Node], path: Where
) -> Iterator[Violation]:
    return (
        Violation(path, "required", schema["required"], value, key=key)
        for key in schema["required"]
        if key not in value
    )


def _check_dependent_required(
    schema: Node, value: Node, _schemas_by_pointer: Mapping[str, Node], path: Where
) -> Iterator[Violation]:
    for name, needed in schema["dependentRequired"].items():
        if name in value:
            yield from (
                Violation(path, "dependentRequired", name, value, key=key)
                for key in needed
                if key not in value
            )


def _check_dependent_schemas(
    schema: Node, value: Node, schemas_by_pointer: Mapping[str, Node], path: Where
) -> Iterator[Violation]:
    for name, inner in schema["dependentSchemas"].items():
        if name in value:
            yield from violations(inner, value, schemas_by_pointer, path)


def _check_properties(
    schema: Node, value: Node, schemas_by_pointer: Mapping[str, Node], path: Where
) -> Iterator[Violation]:
    for key, inner in schema["properties"].items():
        if key in value:
            yield from violations(inner, value[key], schemas_by_pointer, (*path, key))


def _check_additional_properties(
    schema: Node, value: Node, schemas_by_pointer: Mapping[str, Node], path: Where
) -> Iterator[Violation]:
    declared = schema.get("properties", {})
    for key, inner in value.items():
        if key in declared:
            continue
        if schema["additionalProperties"] is False:
            yield Violation(path, "additionalProperties", declared, value, key=key)
        else:
            yield from violations(
                schema["additionalProperties"], inner, schemas_by_pointer, (*path, key)
            )


def _check_property_names(
    schema: Node, value: Node, schemas_by_pointer: Mapping[str, Node], path: Where
) -> Iterator[Violation]:
    for key in value:
        for violation in violations(schema["propertyNames"], key, schemas_by_pointer, path):
            yield Violation(
                path,
                violation.keyword,
                violation.bound,
                key,
                forms=violation.forms,
                is_name=True,
                meant=violation.meant,
            )


def _check_prefix_items(
    schema: Node, value: list[Any], schemas_by_pointer: Mapping[str, Node], path: Where
) -> Iterator[Violation]:
    for index, (inner, entry) in enumerate(zip(schema["prefixItems"], value, strict=False)):
        yield from violations(inner, entry, schemas_by_pointer, (*path, index))


def _check_items(
    schema: Node, value: list[Any], schemas_by_pointer: Mapping[str, Node], path: Where
) -> Iterator[Violation]:
    prefix_length = len(schema.get("prefixItems", ()))
    if schema["items"] is False:
        if len(value) > prefix_length:
            yield Violation(path, "items", prefix_length, value)
        return
    for index in range(prefix_length, len(value)):
        yield from violations(schema["items"], value[index], schemas_by_pointer, (*path, index))


def _check_contains(
    schema: Node, value: list[Any], schemas_by_pointer: Mapping[str, Node], path: Where
) -> Iterator[Violation]:
    match_count = sum(_is_valid(schema["contains"], entry, schemas_by_pointer) for entry in value)
    if not schema.get("minContains", 1) <= match_count <= schema.get("maxContains", match_count):
        yield Violation(path, "contains", schema["contains"], value)


def _check_all_of(
    schema: Node, value: Any, schemas_by_pointer: Mapping[str, Node], path: Where
) -> Iterator[Violation]:
    for inner in schema["allOf"]:
        yield from violations(inner, value, schemas_by_pointer, path)


def _check_any_of(
    schema: Node, value: Any, schemas_by_pointer: Mapping[str, Node], path: Where
) -> Iterator[Violation]:
    alternatives = []
    for inner in schema["anyOf"]:
        alternatives.append(tuple(violations(inner, value, schemas_by_pointer, path)))
        if not alternatives[-1]:
            return
    yield Violation(path, "anyOf", schema["anyOf"], value, forms=tuple(alternatives))


def _check_one_of(
    schema: Node, value: Any, schemas_by_pointer: Mapping[str, Node], path: Where
) -> Iterator[Violation]:
    alternatives = tuple(
        tuple(violations(inner, value, schemas_by_pointer, path)) for inner in schema["oneOf"]
    )
    match_count = alternatives.count(())  # An alternative matches if it has no violations.
    if match_count != 1:
        yield Violation(
            path, "oneOf", schema["oneOf"], value, forms=() if match_count else alternatives
        )


def _check_not(
    schema: Node, value: Any, schemas_by_pointer: Mapping[str, Node], path: Where
) -> Iterator[Violation]:
    forbidden = schema["not"]
    if _is_valid(forbidden, value, schemas_by_pointer):
        yield Violation(
            path,
            "not",
            forbidden,
            value,
            meant=forbidden.get("description", "") if isinstance(forbidden, dict) else "",
        )


def _check_if(
    schema: Node, value: Any, schemas_by_pointer: Mapping[str, Node], path: Where
) -> Iterator[Violation]:
    branch = "then" if _is_valid(schema["if"], value, schemas_by_pointer) else "else"
    return violations(schema.get(branch, True), value, schemas_by_pointer, path)


# Keywords that contain subschemas or key names, each with the type it applies to and a validator.
_NESTED_KEYWORDS: Final[
    dict[str, tuple[str, Callable[[Node, Any, Mapping[str, Node], Where], Iterator[Violation]]]]
] = {
    "$ref": ("any", _check_ref),
    "required": ("object", _check_required),
    "dependentRequired": ("object", _check_dependent_required),
    "dependentSchemas": ("object", _check_dependent_schemas),
    "properties": ("object", _check_properties),
    "additionalProperties": ("object", _check_additional_properties),
    "propertyNames": ("object", _check_property_names),
    "prefixItems": ("array", _check_prefix_items),
    "items": ("array", _check_items),
    "contains": ("array", _check_contains),
    "allOf": ("any", _check_all_of),
    "anyOf": ("any", _check_any_of),
    "oneOf": ("any", _check_one_of),
    "not": ("any", _check_not),
    "if": ("any", _check_if),
}
