"""Read what a project's plan declares, before it is built."""

from __future__ import annotations

import re
from pathlib import Path
from typing import NamedTuple

from hart.runtime.backing_services import BACKING_SERVICES
from stead.hosts.plan_files import read_plan_outline, read_plan_text


class PlanPreview(NamedTuple):
    binds: tuple[str, ...]  # The names of the services that the application depends on.
    connections: tuple[str, ...]  # The variables that the plan's [connections] table sets.


def preview_plan(directory: Path) -> PlanPreview | None:
    """Return None unless the directory has a plan.toml."""
    if not read_plan_text(directory):
        return None
    plan = read_plan_outline(directory)
    connections = plan.connections or {}
    sources = {target.partition(":")[0] for target in plan.image.hosts.values()}
    tables = [connections, *(process.connections for process in plan.process.values())]
    values = "\n".join(value for table in tables for value in table.values())
    sources.update(re.findall(r"(?m)(?:^|\{)(\w+)\.\w+(?:\}|$)", values))
    implied = sorted(sources & BACKING_SERVICES.keys())
    binds = dict.fromkeys([*plan.binds, *plan.binds_optional, *implied])
    return PlanPreview(binds=tuple(binds), connections=tuple(connections))
