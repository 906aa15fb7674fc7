"""Choose the machine that builds a project, and check its plan before the build."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path

from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.local_files import find_data_paths
from hart.toml import loads
from stead.hosts.plan_files import PLAN_PATHS, read_plan_outline
from stead.project.agent_protocol.replies import Package
from steadlib.errors import FormatError
from steadlib.files import read_text
from steadlib.limits import TOML_MAX


def _read_defaults(directory: Path) -> dict[str, object]:
    plan = next(filter(Path.exists, (directory / name for name in PLAN_PATHS)), None)
    if plan and (path := plan.with_name("default.toml")).exists():
        with suppress(FormatError):  # The build reports an invalid file.
            return loads(read_text(path, limit=TOML_MAX), thing=str(path))
    return {}


def preview_package(directory: Path) -> Package:
    """Return the binds and the data that plan.toml declares. The package may have more data."""
    plan = read_plan_outline(directory)
    values = "\n".join((plan.connections or {}).values())
    sources = {target.partition(":")[0] for target in plan.image.hosts.values()}
    sources.update(re.findall(r"(?m)(?:^|\{)(\w+)\.\w+(?:\}|$)", values))
    implied = sorted(sources & BACKING_SERVICES.keys())
    return Package(
        binds=list(dict.fromkeys([*plan.binds, *plan.binds_optional, *implied])),
        connections=None if plan.connections is None else list(plan.connections),
        defaults=_read_defaults(directory),
        data=[*plan.service.data, *plan.image.volumes, *plan.image.data_files],
        data_paths=find_data_paths([plan.service.setup, plan.service.run]),
    )
