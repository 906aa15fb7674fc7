"""Implement the template helpers that return a value.

They comprise Habitat's helpers, the tests of the Rust crate `handlebars` that Habitat uses, and
Stead's `sh`:

    lookup collection key      One item, or null if undefined, even in strict templates.
    eq ne gt gte lt lte a b    Comparisons.
    and a …, or a …, not a     Boolean operators.
    len a                      The length of a value.
    pkgPathFor "origin/name"   A dependency's path. If missing, empty (an error if strict).
    sh a                       The value as a shell word, or one word per item of a list.
    strConcat a …, strJoin list separator, strReplace text old new
    toUppercase text, toLowercase text, toJson a, toToml a, toYaml a

A helper is a pure function of its arguments, and the number of arguments is checked at compile
time. A helper charges text to the budget before creating it. In lenient templates, a missing string
is treated as empty. Unlike in Habitat, strConcat and strJoin strip only double quotes and keep
backslashes.

The compiler implements the block helpers and `log`, which does nothing.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from hart.template import notation
from hart.template.runtime import MISSING, HelperError, RenderBudget, truth
from hart.template.runtime import kind as describe_type
from hart.template.runtime import scalar as format_scalar
from hart.template.runtime import show as format_value
from hart.template.runtime import step as get_item

INDEX_MAX: Final = 10**9  # Larger than the length of any list.
_NUMBER_LENGTH_MAX: Final = 64  # A longer string is not treated as a number.
_LISTED_DEPENDENCIES_MAX: Final = 8  # Maximum number of dependencies in an error message.


@dataclass(frozen=True, slots=True)
class Helper:
    """A helper that takes `least` to `most` arguments. `most` is None if unlimited."""

    name: str
    run: Callable[..., Any]
    least: int
    most: int | None


def text_of(value: Any, helper: str, budget: RenderBudget) -> str:
    """Convert a helper's scalar argument to a string.

    Raise HelperError for a table or a list, and for null in a strict template.
    """
    if isinstance(value, str):
        return str.__str__(value)
    if budget.strict and value is None:
        raise HelperError(
            f"{helper} needs a string, not null",
            next="set the key, or check that it is set before using it",
        )
    if isinstance(value, Mapping | list | tuple):
        raise HelperError(f"{helper} needs a string, not {describe_type(value)}")
    return format_scalar(value)


def lookup(_: RenderBudget, collection: Any, key: Any) -> Any:
    """Return a table's item by key or a list's item by index, or None if it is missing."""
    if isinstance(key, int) and not isinstance(key, bool) and 0 <= key < INDEX_MAX:
        key = str(key)
    item = get_item(collection, key) if isinstance(key, str) else MISSING
    return None if item is MISSING else item


def equal(left: Any, right: Any) -> bool:
    """Compare two values strictly, so that 1 does not equal 1.0, true or "1"."""
    left, right = (None if value is MISSING else value for value in (left, right))
    if isinstance(left, Mapping) and isinstance(right, Mapping):
        return left.keys() == right.keys() and all(equal(left[key], right[key]) for key in left)
    if isinstance(left, list | tuple) and isinstance(right, list | tuple):
        return len(left) == len(right) and all(map(equal, left, right, strict=False))
    if isinstance(left, str) and isinstance(right, str):
        return left == right
    return type(left) is type(right) and bool(left == right)


def order(left: Any, right: Any) -> int | None:
    """Compare two values and return -1, 0 or 1, or None if they are not comparable.

    A numeric string can be compared with a number.
    """
    if isinstance(left, str) and is_number(right):
        left = as_number(left)
    elif isinstance(right, str) and is_number(left):
        right = as_number(right)
    is_comparable = (
        (isinstance(left, bool) and isinstance(right, bool))
        or (is_number(left) and is_number(right))
        or (isinstance(left, str) and isinstance(right, str))
    )
    # A value that differs from itself is NaN.
    if not is_comparable or left != left or right != right:
        return None
    return int(left > right) - int(left < right)


def is_number(value: Any) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def as_number(text: str) -> int | float | None:
    """Parse a numeric string, or return None. Unlike Python, reject underscores and padding."""
    if len(text) > _NUMBER_LENGTH_MAX or "_" in text or text != text.strip():
        return None
    try:
        return int(text)
    except ValueError:
        pass
    try:
        return float(text)
    except ValueError:
        return None


def length(_: RenderBudget, value: Any) -> int:
    """Return the item count of a list or table, the byte length of a string, or else 0."""
    if isinstance(value, str):
        return len(value.encode(errors="surrogatepass"))
    return len(value) if isinstance(value, Mapping | list | tuple) else 0


def package_path(budget: RenderBudget, wanted: Any) -> str:
    """Return the path of the dependency matching `wanted`, under the root of `pkg.path`."""
    parts = wanted.split("/") if isinstance(wanted, str) else []
    if parts and parts[0].startswith("conda:"):
        # A build replaces this alias. Only the example data of `plan render` has such a dependency.
        parts = parts[0].replace(".", "_").split(":")
    if not 2 <= len(parts) <= 4 or not all(parts):
        raise HelperError('pkgPathFor needs an ident such as "core/openssl"')
    package = get_item(budget.root, "pkg")
    deps = get_item(package, "deps")
    ident_fields = ("origin", "name", "version", "release")
    dependency_names: list[str] = []
    for dep in deps if isinstance(deps, list | tuple) else ():
        ident = [format_scalar(get_item(dep, name)) for name in ident_fields]
        if ident[: len(parts)] == parts:
            return f"{packages_root(package)}/{'/'.join(ident)}"
        origin, name, _version, _release = ident
        dependency_names.append(f"{origin}/{name}")
    if budget.strict:
        shown_names = sorted(dependency_names)[:_LISTED_DEPENDENCIES_MAX]
        listed = (
            f"its dependencies are {', '.join(shown_names)}"
            if dependency_names
            else "it has no dependencies"
        )
        raise HelperError(
            f"the package does not depend on {wanted}", next=f"{listed}; add it to the plan's deps"
        )
    return ""


def packages_root(package: Any) -> str:
    """Return `<root>/pkgs` by removing the ident from the package's path."""
    path = get_item(package, "path")
    if isinstance(path, str):
        root, *ident_parts = path.rsplit("/", 4)  # An ident is ORIGIN/NAME/VERSION/RELEASE.
        if len(ident_parts) == 4 and root:
            return root
    return "/hab/pkgs"


def without_quotes(value: Any, budget: RenderBudget) -> str:
    return format_value(value, budget, site=0).replace('"', "")


def concat(budget: RenderBudget, *values: Any) -> str:
    parts = [without_quotes(value, budget) for value in values if not isinstance(value, Mapping)]
    budget.spend(sum(map(len, parts)))
    return "".join(parts)


def join(budget: RenderBudget, values: Any, separator: Any) -> str:
    if not isinstance(values, list | tuple):
        if values is MISSING and not budget.strict:
            return ""
        raise HelperError(f"strJoin needs a list, not {describe_type(values)}")
    separator_text = text_of(separator, "strJoin", budget)
    parts = [without_quotes(value, budget) for value in values if not isinstance(value, Mapping)]
    budget.spend(sum(map(len, parts)) + len(separator_text) * len(parts))
    return separator_text.join(parts)


def replace(budget: RenderBudget, text: Any, old: Any, new: Any) -> str:
    text, old, new = (text_of(value, "strReplace", budget) for value in (text, old, new))
    # This also covers an empty `old`, for which count returns the length plus one.
    budget.spend(len(text) + text.count(old) * len(new))
    return str(text.replace(old, new))


def changed(name: str, change: Callable[[str], str]) -> Callable[[RenderBudget, Any], str]:
    """Build a helper that applies the case conversion `change` to its argument."""

    def run(budget: RenderBudget, value: Any) -> str:
        text = text_of(value, name, budget)
        # The longest case mapping turns one character, such as ΐ, into three.
        budget.spend(len(text) * 3)
        return change(text)

    return run


def written(name: str, write: Callable[[Any], str]) -> Callable[[RenderBudget, Any], str]:
    """Build a helper that serializes its argument with `write`."""

    def run(budget: RenderBudget, value: Any) -> str:
        try:
            text = write(value)
        except HelperError as error:
            raise HelperError(f"{name} {error.cause}", next=error.next) from None
        budget.spend(len(text))
        return text

    return run


def shell_word(budget: RenderBudget, value: Any) -> str:
    """Quote a value for a POSIX shell, producing one word per item for a list.

    The result must not be placed inside other quotes.
    """
    if isinstance(value, list | tuple):
        return " ".join(shell_word(budget, entry) for entry in value)
    if isinstance(value, Mapping):
        raise HelperError(
            "sh needs a string, not a table", next="convert the table to a string with (toJson …)"
        )
    text = format_scalar(value)
    if "\0" in text:
        raise HelperError(
            "the value contains a NUL byte, which is not allowed in a command argument"
        )
    budget.spend(len(text))
    return shlex.quote(text)


HELPERS: Final[dict[str, Helper]] = {
    helper.name: helper
    for helper in (
        # The name in templates, the function, and the minimum and maximum number of arguments.
        Helper("lookup", lookup, 2, 2),
        Helper("eq", lambda _, left, right: equal(left, right), 2, 2),
        Helper("ne", lambda _, left, right: not equal(left, right), 2, 2),
        Helper("gt", lambda _, left, right: order(left, right) == 1, 2, 2),
        Helper("gte", lambda _, left, right: order(left, right) in (0, 1), 2, 2),
        Helper("lt", lambda _, left, right: order(left, right) == -1, 2, 2),
        Helper("lte", lambda _, left, right: order(left, right) in (0, -1), 2, 2),
        Helper("and", lambda _, *values: all(map(truth, values)), 1, None),
        Helper("or", lambda _, *values: any(map(truth, values)), 1, None),
        Helper("not", lambda _, value: not truth(value), 1, 1),
        Helper("len", length, 1, 1),
        Helper("pkgPathFor", package_path, 1, 1),
        Helper("strConcat", concat, 1, None),
        Helper("strJoin", join, 2, 2),
        Helper("strReplace", replace, 3, 3),
        Helper("toUppercase", changed("toUppercase", str.upper), 1, 1),
        Helper("toLowercase", changed("toLowercase", str.lower), 1, 1),
        Helper("toJson", written("toJson", notation.to_json), 1, 1),
        Helper("toToml", written("toToml", notation.to_toml), 1, 1),
        Helper("toYaml", written("toYaml", notation.to_yaml), 1, 1),
        Helper("sh", shell_word, 1, 1),
    )
}
