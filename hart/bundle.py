"""Parse a package's bundle.toml, which lists services that are loaded together.

Each `[service.NAME]` table contains an `ident` and other fields of a service spec, which tells a
supervisor how to run a package. Fields that are specific to one host or one run are not allowed,
and circular start dependencies are an error.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from hart.ident import NAME, Ident
from hart.toml import loads
from steadlib.errors import FormatError
from steadlib.spelling import did_you_mean

BUNDLE_SERVICES_MAX: Final = 64  # A quarter of the number of services that a host may run.
FIELDS: Final = (
    "ident", "group", "channel", "topology", "update_strategy", "update_condition", "update",
    "binds", "binding_mode", "after", "requires_ready", "every", "cron", "time_zone", "overlap",
    "jitter", "run_timeout", "shutdown_timeout", "drain", "health_check_interval",
)  # fmt: skip


def parse(text: str, *, thing: str) -> dict[str, dict[str, Any]]:
    """Return the bundle's service tables by name, or raise a FormatError about `thing`."""
    document = loads(text, thing=thing)
    services = document.get("service")
    if not isinstance(services, dict) or set(document) != {"service"}:
        raise FormatError(thing, "may only contain tables [service.NAME]")
    if problems := find_problems(services):
        path, message = problems[0]
        key = ".".join(("service", *path))
        raise FormatError(f"{thing}: {key}", message)
    return services


def find_problems(services: Mapping[str, Any]) -> list[tuple[tuple[str, ...], str]]:
    """Validate a bundle's services, and return a (key path, message) pair per error."""
    if not services or len(services) > BUNDLE_SERVICES_MAX:
        return [((), f"a bundle must have 1 to {BUNDLE_SERVICES_MAX} services")]
    errors: list[tuple[tuple[str, ...], str]] = []
    for name, table in services.items():
        if not NAME.fullmatch(name):
            errors.append(((name,), f"{name!r} is not a valid service name"))
        elif not isinstance(table, Mapping):
            errors.append(((name,), f"{name} is not a table"))
        else:
            errors += [((name, *path), message) for path, message in _validate_service(name, table)]
    if errors:
        return errors
    dependencies = {
        name: (*table.get("after", ()), *table.get("requires_ready", ()))
        for name, table in services.items()
    }
    for name in services:
        if cycle := find_cycle(dependencies, name):
            return [((name,), f"circular start dependency: {' after '.join(cycle)}")]
    return []


def _validate_service(name: str, table: Mapping[str, object]) -> list[tuple[tuple[str, ...], str]]:
    errors: list[tuple[tuple[str, ...], str]] = []
    try:
        Ident.parse(str(table.get("ident", "")))
    except FormatError as error:
        path = ("ident",) if "ident" in table else ()
        errors.append((path, f"{name} needs an ident: {error.cause}"))
    for key, value in table.items():
        if key not in FIELDS:
            hint = did_you_mean(key, FIELDS) or f"; valid keys: {', '.join(FIELDS)}"
            errors.append(((key,), f"unknown key {key!r}{hint}"))
        elif key in ("binds", "after", "requires_ready"):
            if not isinstance(value, list) or not all(isinstance(item, str) for item in value):
                errors.append(((key,), f"{key} must be a list of strings"))
        elif key == "update":
            if not isinstance(value, Mapping):
                errors.append(((key,), f"{key} is not a table"))
        elif isinstance(value, (Mapping, list)):
            errors.append(((key,), f"{key} must be a single value"))
    return errors


def find_cycle(dependencies: Mapping[str, Iterable[str]], name: str) -> list[str]:
    """Return a dependency cycle that starts and ends at `name`, or an empty list.

    `dependencies` maps each service name to its dependencies.
    """
    came_from: dict[str, str] = {}
    stack = [name]
    while stack:
        current = stack.pop()
        for dependency in dependencies.get(current, ()):
            if dependency == name:
                path = [current]
                while path[-1] != name:
                    path.append(came_from[path[-1]])
                return [*reversed(path), name]
            if dependency not in came_from:
                came_from[dependency] = current
                stack.append(dependency)
    return []
