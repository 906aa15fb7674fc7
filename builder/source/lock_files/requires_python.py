"""Detect Python version conflicts in the output of pip and uv."""

from __future__ import annotations

import re

from packaging.version import InvalidVersion, Version

from steadlib.errors import PlanError

# Matches pip's error for a requirement such as "django[argon2]==5.0".
UNSATISFIED = re.compile(
    r"Could not find a version that satisfies the requirement "
    r"(?P<name>[\w.-]+)(?:\[[^\]]*\])?(?P<constraint>\S*)"
)
# pip lists every release that it ignored because it requires a different Python version.
IGNORED_RELEASE = re.compile(r"([^\s;]+) Requires-Python ([^;\n]+)")
# Matches uv's explanation, such as "django==5.0 depends on Python>=3.10".
UV_PYTHON_CONFLICT = re.compile(
    r"([\w.-]+)==([\w.+-]+)\s+depends\s+on\s+Python\s*([<>=!~\d., ]*\d)"
)


def check_python_conflict(output: str, *, local_version: str) -> None:
    """Raise PlanError if the output shows that a package needs a different Python version."""
    unsatisfied = UNSATISFIED.search(output)
    python_by_version = {
        version: needs.strip()
        for version, needs in IGNORED_RELEASE.findall(output)
        if is_valid_version(version)
    }
    pinned_version = ""
    if unsatisfied and unsatisfied["constraint"].startswith("=="):
        pinned_version = unsatisfied["constraint"].removeprefix("==")
    if (
        unsatisfied
        and python_by_version
        and (not pinned_version or pinned_version in python_by_version)
    ):
        name = unsatisfied["name"]
        version = pinned_version or max(python_by_version, key=Version)
        specifier = python_by_version[version]
    elif uv_match := UV_PYTHON_CONFLICT.search(output):
        name, version, specifier = uv_match.groups()
    else:
        return
    raise PlanError(
        f"{name} {version}",
        f"requires Python {specifier}, but the build uses {local_version}",
        next=(
            "name a matching version in the plan's deps (conda:python/VERSION), or in "
            ".python-version if there is no plan yet"
        ),
        no_build=True,
        python=specifier,
    )


def is_valid_version(version: str) -> bool:
    try:
        Version(version)
    except InvalidVersion:
        return False
    return True
