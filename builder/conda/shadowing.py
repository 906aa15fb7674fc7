"""Find the plans whose conda-forge programs are hidden by those of another plan.

Each plan locks its own environment, but a package and all of its dependencies share one PATH.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import Struct

from builder.conda.core.environment import IMPLIED_NAMES
from builder.conda.lock import read_contents
from builder.conda.update import INTERPRETERS
from builder.execution.deps import ResolvedDependencies
from builder.plan.runtime_series import get_series
from hart.closure import transitive

# Any version of these packages serves, and they have no programs.
INTERCHANGEABLE: Final = IMPLIED_NAMES | {"ca-certificates", "tzdata"}
# These interpreters load modules only from their own environment.
WITH_MODULES: Final = frozenset({"lua", "perl", "php", "python", "r-base", "ruby"})


class PlanEnvironment(Struct, frozen=True):
    """The release series of each package in a plan's environment, and those that it asked for."""

    plan: str
    series: dict[str, str]
    requested: frozenset[str]


def list_plan_environments(plan: str, resolved: ResolvedDependencies) -> list[PlanEnvironment]:
    """Return the runtime environments of a plan and its dependencies, in the order of PATH."""
    by_ident = {package.ident: package for package in resolved.run_closure}
    direct = [package.ident for package in resolved.run]
    owners = {
        dependency: str(package.ident.family)
        for package in resolved.run_closure
        for dependency in package.metadata.deps
    } | dict.fromkeys(direct, plan)
    environments = []
    for ident in dict.fromkeys([*direct, *transitive([entry.metadata for entry in resolved.run])]):
        package = by_ident[ident]
        if not package.metadata.has_relocations:
            continue
        contents = read_contents(package.path)
        # Only the package's description, which `Environment.describe` wrote, records the request.
        described = set(re.findall(r"([\w.-]+) ([\w.+!]+), ", package.metadata.manifest or ""))
        environments.append(
            PlanEnvironment(
                owners.get(ident, str(ident.family)),
                {entry.name: get_series(entry.name, entry.version) for entry in contents},
                frozenset(
                    entry.name for entry in contents if (entry.name, entry.version) in described
                ),
            )
        )
    return environments


def describe_shadowing(environments: Sequence[PlanEnvironment]) -> Iterator[str]:
    """Yield a warning for each package that PATH takes from an environment that does not fit."""
    for own in environments:
        requested = own.requested - INTERCHANGEABLE
        # conda-forge's own Python scripts name their interpreter by its full path.
        for name in sorted(requested | (INTERPRETERS - {"python"}) & own.series.keys()):
            first = next(entry for entry in environments if name in entry.series)
            missing = sorted(requested - first.series.keys())
            if first.series[name] != own.series[name]:
                problem = f"is {first.series[name]} instead of {own.series[name]}"
                remedy = f"use the same version of conda:{name} in both plans"
            elif missing and name in requested & WITH_MODULES:
                problem = f"comes without {', '.join(missing)}"
                requests = ", ".join(f"conda:{entry}/{own.series[entry]}" for entry in missing)
                remedy = f"add {requests} to the deps of {first.plan}"
            else:
                continue
            yield (
                f"the programs of {own.plan} may get the {name} of {first.plan}, which is first on "
                f"PATH and {problem}; next: {remedy}, or let {own.plan} use the full path from "
                f"`pkg_path_for conda:{name}`"
            )
