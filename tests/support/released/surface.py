"""What a program or a person can call: commands with their options, the depot's routes, and the
Python interface.

`python -m tests.support.released.surface` prints it, one JSON line for each thing, to be kept with a
release. Additions are fine; a parameter may be added when it is optional, and may become optional.
Old module paths must still import.
"""

from __future__ import annotations

import enum
import importlib
import inspect
import json
import pkgutil
import re
import sys
from collections.abc import Iterator
from typing import Any

from tests.support.paths import PROJECT

PACKAGES = ("hart", "builder", "depot", "supervisor", "stead", "steadlib")
MANUAL = PROJECT / "docs/reference/compatibility.md"
Row = dict[str, Any]


def stable_modules() -> set[str]:
    """The modules whose names programs may use, as the manual lists them."""
    section = MANUAL.read_text().partition("\n## Python modules\n")[2].partition("\n## ")[0]
    rows = re.findall(r"^\| `([\w.]+)` \| (.*) \|$", section, re.MULTILINE)
    return {
        f"{package}.{module}"
        for package, modules in rows
        for module in re.findall(r"`(\w+)`", modules)
    }


def surface() -> list[Row]:
    return [*commands(), *routes(), *python()]


def commands() -> Iterator[Row]:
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
                    takes = not option.is_flag
                    yield {
                        "kind": "option",
                        "name": f"{verb} {flag}",
                        "takes": takes,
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


def routes() -> Iterator[Row]:
    from depot.routes import ROUTES

    for route in ROUTES:
        yield {"kind": "route", "name": f"depot {route.method} {route.pattern}"}


def python() -> Iterator[Row]:
    stable = stable_modules()
    yield {"kind": "module", "name": "stead"}
    for package in PACKAGES:
        root = importlib.import_module(package)
        for name in sorted(
            [
                package,
                *(found.name for found in pkgutil.walk_packages(root.__path__, f"{package}.")),
            ]
        ):
            if not name.endswith("__main__"):
                yield {"kind": "module", "name": name}
                yield from names_of(name) if name in stable else ()


def names_of(module: str) -> Iterator[Row]:
    for attribute, value in sorted(vars(importlib.import_module(module)).items()):
        if attribute.startswith("_") or getattr(value, "__module__", None) != module:
            continue
        if inspect.isclass(value):
            yield {
                "kind": "class",
                "name": f"{module}:{attribute}",
                "parameters": parameters(value),
            }
            for method, body in sorted(vars(value).items()):
                if not method.startswith("_"):
                    function = getattr(body, "__func__", body)
                    given = parameters(function) if inspect.isfunction(function) else None
                    yield {
                        "kind": "member",
                        "name": f"{module}:{attribute}.{method}",
                        "parameters": given,
                    }
        elif inspect.isfunction(value):
            yield {
                "kind": "function",
                "name": f"{module}:{attribute}",
                "parameters": parameters(value),
            }


def parameters(thing: Any) -> list[Any] | None:
    """Name, kind and whether there is a default, of each; None where Python does not say."""
    # Python's own parameters, recorded with 3.11
    if sys.version_info >= (3, 12) and isinstance(thing, enum.EnumType):
        return None
    try:
        found = inspect.signature(thing).parameters.values()
    except (TypeError, ValueError):
        return None
    return [[each.name, int(each.kind), each.default is not each.empty] for each in found]


def faults(released: list[Row], present: list[Row]) -> list[str]:
    """What a caller of the released surface runs into."""
    now = {(row["kind"], row["name"]): row for row in present}
    found = []
    for old in released:
        new = now.get((old["kind"], old["name"])) or moved(old)
        if why := "is gone" if new is None else broken(old, new):
            found.append(f"{old['kind']} {old['name']} {why}")
    return found


def moved(old: Row) -> Row | None:
    """A released Python name that its old path still gives, though it is defined elsewhere now."""
    if old["kind"] not in ("module", "class", "function", "member"):
        return None
    module, _, path = old["name"].partition(":")
    try:
        found = importlib.import_module(module)
        for part in path.split(".") if path else ():
            found = (
                inspect.getattr_static(found, part)
                if inspect.isclass(found)
                else getattr(found, part)
            )
    except (ImportError, AttributeError):
        return None
    function = getattr(found, "__func__", found)
    return {
        "kind": old["kind"],
        "name": old["name"],
        "parameters": parameters(function) if callable(function) else None,
    }


def broken(old: Row, new: Row) -> str:
    """Why a caller of `old` fails with `new`; empty when it does not."""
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
    return broken_call(old["parameters"], new["parameters"])


def broken_call(was: list[Any], now: list[Any]) -> str:
    positional_only, positional, var_positional, keyword_only, var_keyword = range(5)
    kinds, names = {row[1] for row in now}, {row[0]: row for row in now}
    for name, kind, has_default in was:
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
    order = [row[0] for row in was if row[1] in (positional_only, positional)]
    if (
        order != [row[0] for row in now if row[1] in (positional_only, positional)][: len(order)]
        and var_positional not in kinds
    ):
        return "takes its arguments in another order"
    known = {row[0] for row in was}
    fresh = [
        row[0]
        for row in now
        if row[0] not in known and not row[2] and row[1] not in (var_positional, var_keyword)
    ]
    return f"needs {', '.join(fresh)} now" if fresh else ""


if __name__ == "__main__":
    for row in surface():
        print(json.dumps(row, separators=(",", ":")))
