"""Merge the runtime environment variables of a package and its dependencies.

Dependencies are merged in the order in which the plan lists them, followed by the package's own
values. For a primitive (single-valued) variable, the last value wins. For an aggregate variable
such as PATH, new entries are prepended and duplicates are removed. HAB_ENV_<NAME>_TYPE and
HAB_ENV_<NAME>_SEPARATOR override a variable's type and separator.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

AGGREGATE_SEPARATORS = {
    "PATH": ":",
    "GOPATH": ":",
    "NODE_PATH": ":",
    "PYTHONPATH": ":",
    "BUNDLE_PATH": ":",
    "BUNDLE_WITHOUT": ":",
    "GEM_PATH": ":",
    "RUBYLIB": ":",
    "RUBYPATH": ":",
    "CLASSPATH": ";",
}


def get_separator(name: str, settings: Mapping[str, str]) -> str | None:
    """Return an aggregate variable's separator, or None for a primitive variable."""
    kind = settings.get(
        f"HAB_ENV_{name}_TYPE", "aggregate" if name in AGGREGATE_SEPARATORS else "primitive"
    )
    if kind != "aggregate":
        return None
    return settings.get(f"HAB_ENV_{name}_SEPARATOR", AGGREGATE_SEPARATORS.get(name, ":"))


def prepend(value: str, existing: str, separator: str) -> str:
    """Prepend the entries in `value` to the existing entries, removing duplicates."""
    entries = [*value.split(separator), *existing.split(separator)]
    return separator.join(dict.fromkeys(entry for entry in entries if entry))


def merge_environments(
    dependencies: Iterable[Mapping[str, str]],
    own: Mapping[str, str],
    push: Mapping[str, str],
    settings: Mapping[str, str],
) -> dict[str, str]:
    """Compute RUNTIME_ENVIRONMENT from the direct runtime dependencies and the plan.

    `own` holds the variables that the plan sets, and `push` holds the values that it prepends.
    `settings` holds the plan's HAB_ENV_* variables.
    """
    merged: dict[str, str] = {}
    for environment in dependencies:
        for name, value in environment.items():
            separator = get_separator(name, settings)
            merged[name] = (
                value if separator is None else prepend(value, merged.get(name, ""), separator)
            )
    merged |= own
    for name, value in push.items():
        merged[name] = prepend(value, merged.get(name, ""), get_separator(name, settings) or ":")
    return merged
