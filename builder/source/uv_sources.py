"""Detect dependencies that only uv can resolve, through `[tool.uv.sources]`.

pip ignores that table in pyproject.toml. It would install a package of the same name from its
index, where anyone could have published one.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from steadlib.errors import PlanError

# `index` is omitted because pip has its own index configuration.
UV_ONLY_SOURCE_KEYS: Final = ("path", "workspace", "git", "url")


def check_pip_can_resolve(project: Mapping[str, Any], *, thing: str) -> None:
    """Raise PlanError if pip would install a dependency from the wrong source."""
    sources = project.get("tool", {}).get("uv", {}).get("sources", {})
    sources_by_name = {
        normalize_name(name): source if isinstance(source, list) else [source]
        for name, source in sources.items()
    }
    for dependency in project.get("project", {}).get("dependencies", []):
        # The name is the start of the requirement, such as "django" in "django[argon2]>=5".
        name = normalize_name(re.split(r"[^\w.-]", str(dependency).strip(), maxsplit=1)[0])
        uv_only_locations = (
            f"{key} = {source[key]!r}"
            for source in sources_by_name.get(name, ())
            for key in UV_ONLY_SOURCE_KEYS
            if key in source
        )
        if location := next(uv_only_locations, None):
            raise PlanError(
                thing,
                f"{name} comes from {location} in [tool.uv.sources], which pip does not read",
                next="uv lock",
            )


def normalize_name(name: str) -> str:
    """Return the normalized form of a Python package name."""
    return re.sub(r"[-_.]+", "-", name.lower())
