"""List Stead's public interface, and find incompatible changes since a release.

The interface, or surface, consists of the commands and their options, the depot's routes, and the
Python API. New names and optional parameters are compatible changes.

`python -m tests.support.released.surface` prints the JSON lines to store for a new release.
"""

from __future__ import annotations

import enum
import importlib
import inspect
import json
import re
import sys
from collections.abc import Iterator
from typing import Any

from tests.support.paths import PROJECT

# Former spellings of commands. The changelog names their replacements.
REMOVED_COMMANDS = ("deploy ", "figures ", "pkg evidence ", "rehearse ")
# Options of hidden commands, which are not in the manual. Only Stead's own version passes them.
INTERNAL_OPTIONS = ("agent --settle-restores", "database host-shell --bound")
MANUAL = PROJECT / "docs/reference/compatibility.md"
Row = dict[str, Any]


def stable_modules() -> set[str]:
    """Return the modules that the manual lists as the public Python API."""
    section = MANUAL.read_text().partition("\n## Python modules\n")[2].partition("\n## ")[0]
    rows = re.findall(r"^\| `([\w.]+)` \| (.*) \|$", section, re.MULTILINE)
    return {
        f"{package}.{module}"
        for package, modules in rows
        for module in re.findall(r"`(\w+)`", modules)
    }


def list_surface() -> list[Row]:
    return [*list_commands(), *list_routes(), *list_python_api()]


def list_commands() -> Iterator[Row]:
    import click

    import stead

    for verb in stead.VERBS:
        command = stead.load(verb)
        yield {"kind": "command", "name": verb}
        for option in command.params:
            if isinstance(option, click.Option):
                choices = (
                    list(option.type.choices) if isinstance(option.type, click.Choice) else None
                )
                for flag in [*option.opts, *option.secondary_opts]:
                    takes_value = not option.is_flag
                    yield {
                        "kind": "option",
                        "name": f"{verb} {flag}",
                        "takes": takes_value,
                        "required": option.required,
                        "choices": choices,
                    }
            else:
                yield {
                    "kind": "argument",
                    "name": f"{verb} <{option.name}>",
                    "required": option.required,
                    "nargs": option.nargs,
                }


def list_routes() -> Iterator[Row]:
    from depot.routes import ROUTES

    for route in ROUTES:
        yield {"kind": "route", "name": f"depot {route.method} {route.pattern}"}


def list_python_api() -> Iterator[Row]:
    for name in sorted(stable_modules()):
        yield {"kind": "module", "name": name}
        yield from list_public_names(name)


def list_public_names(module: str) -> Iterator[Row]:
    for attribute, value in sorted(vars(importlib.import_module(module)).items()):
        if attribute.startswith("_") or getattr(value, "__module__", None) != module:
            continue
        if inspect.isclass(value):
            yield {
                "kind": "class",
                "name": f"{module}:{attribute}",
                "parameters": describe_parameters(value),
            }
            for method, body in sorted(vars(value).items()):
                if not method.startswith("_"):
                    function = getattr(body, "__func__", body)
                    signature = (
                        describe_parameters(function) if inspect.isfunction(function) else None
                    )
                    yield {
                        "kind": "member",
                        "name": f"{module}:{attribute}.{method}",
                        "parameters": signature,
                    }
        elif inspect.isfunction(value):
            yield {
                "kind": "function",
                "name": f"{module}:{attribute}",
                "parameters": describe_parameters(value),
            }


def describe_parameters(function: Any) -> list[Any] | None:
    """Return [name, kind, has_default] for each parameter, or None if there is no signature."""
    # The signature of enums changed in Python 3.12, and the recordings were made with 3.11.
    if sys.version_info >= (3, 12) and isinstance(function, enum.EnumType):
        return None
    try:
        declared = inspect.signature(function).parameters.values()
    except TypeError, ValueError:
        return None
    return [
        [parameter.name, int(parameter.kind), parameter.default is not parameter.empty]
        for parameter in declared
    ]


def find_breaking_changes(released: list[Row], current: list[Row]) -> list[str]:
    """Describe each change that would break a caller of the released interface."""
    current_by_name = {(row["kind"], row["name"]): row for row in current}
    problems = []
    for old in released:
        if f"{old['name']} ".startswith(REMOVED_COMMANDS) or old["name"] in INTERNAL_OPTIONS:
            continue
        new = current_by_name.get((old["kind"], old["name"])) or find_moved_name(old)
        if reason := "is gone" if new is None else describe_incompatibility(old, new):
            problems.append(f"{old['kind']} {old['name']} {reason}")
    return problems


def find_moved_name(old: Row) -> Row | None:
    """Look up a Python name that has moved but can still be imported from its old path."""
    if old["kind"] not in ("module", "class", "function", "member"):
        return None
    module, _, path = old["name"].partition(":")
    try:
        target = importlib.import_module(module)
        for part in path.split(".") if path else ():
            target = (
                inspect.getattr_static(target, part)
                if inspect.isclass(target)
                else getattr(target, part)
            )
    except ImportError, AttributeError:
        return None
    function = getattr(target, "__func__", target)
    return {
        "kind": old["kind"],
        "name": old["name"],
        "parameters": describe_parameters(function) if callable(function) else None,
    }


def describe_incompatibility(old: Row, new: Row) -> str:
    """Return why a caller of `old` would fail with `new`, or an empty string."""
    if old["kind"] in ("option", "argument"):
        if new["required"] and not old["required"]:
            return "is required now"
        if old.get("takes") != new.get("takes"):
            return "takes a value now" if new.get("takes") else "takes no value any more"
        if old["kind"] == "argument" and old["nargs"] != new["nargs"] and new["nargs"] != -1:
            return f"takes {new['nargs']} values instead of {old['nargs']}"
        lost = set(old.get("choices") or ()) - set(new.get("choices") or old.get("choices") or ())
        return f"lost the choices {sorted(lost)}" if lost else ""
    if old.get("parameters") is None or new.get("parameters") is None:
        return ""
    return describe_signature_change(old["parameters"], new["parameters"])


def describe_signature_change(old: list[Any], new: list[Any]) -> str:
    """Return why a new signature is incompatible with the old one, or an empty string."""
    positional_only, positional, var_positional, keyword_only, var_keyword = range(5)
    kinds, names = {row[1] for row in new}, {row[0]: row for row in new}
    for name, kind, has_default in old:
        if name not in names:
            if var_keyword not in kinds and not (
                var_positional in kinds and kind == positional_only
            ):
                return f"has no parameter {name} any more"
            continue
        if (
            has_default
            and not names[name][2]
            and names[name][1] not in (var_positional, var_keyword)
        ):
            return f"needs {name} now"
        if kind in (positional_only, positional) and names[name][1] == keyword_only:
            return f"takes {name} by keyword only now"
    order = [row[0] for row in old if row[1] in (positional_only, positional)]
    if (
        order != [row[0] for row in new if row[1] in (positional_only, positional)][: len(order)]
        and var_positional not in kinds
    ):
        return "takes its arguments in another order"
    old_names = {row[0] for row in old}
    newly_required = [
        row[0]
        for row in new
        if row[0] not in old_names and not row[2] and row[1] not in (var_positional, var_keyword)
    ]
    return f"needs {', '.join(newly_required)} now" if newly_required else ""


if __name__ == "__main__":
    for row in list_surface():
        print(json.dumps(row, separators=(",", ":")))
