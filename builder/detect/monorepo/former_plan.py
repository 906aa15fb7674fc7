"""Carry values over from an application's existing plan to a regenerated plan.

A service locates its data by its name and by the paths in `[service] data`, so both must be
preserved. Earlier versions of `plan init` created symlinks in a step instead of setting `data`.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping, Sequence
from pathlib import PurePosixPath
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from builder.detect.writes import DataPath
from builder.plan.model import Plan, Service
from hart.runtime.backing_services import BACKING_SERVICES
from hart.toml import dumps, loads

# Matches the install step with which earlier versions linked a data path, and captures the path.
LEGACY_DATA_LINK: Final = re.compile(r'ln -s "\$pkg_svc_data_path/([\w./@+-]+)" "\$out/app/\1"')
DATA_EXPORT: Final = re.compile(r"export (\w+)=\{\{sh pkg\.svc_data_path\}\}/(\S+)")
# The beginning of a generated hook that runs a release command.
GENERATED_HOOK_HEADER: Final = "#!/bin/sh\n# By stead plan init\nset -e\n"
LEGACY_HOOK_HEADER: Final = "#!/bin/sh\nset -e\ncd {{sh pkg.path}}/app\n"


class FormerPlan(Struct, frozen=True, kw_only=True):
    """The parts of an existing plan that must be preserved.

    The paths in `data` are relative to the application, and directories end with a slash.
    """

    name: str
    version: str
    data: tuple[str, ...] = ()
    paths_by_variable: Mapping[str, str] = field(default_factory=dict)
    connections: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def from_plan(cls, plan: Plan) -> FormerPlan:
        service = plan.service or Service()
        data = [
            posixpath.relpath(path, "app") + ("/" if path.endswith("/") else "")
            for path in service.data
        ]
        linked = [
            path + ("/" if not PurePosixPath(path).suffix else "")
            for path in LEGACY_DATA_LINK.findall(plan.steps.install or "")
        ]
        exports = DATA_EXPORT.findall(f"{service.setup}\n{service.run}")
        return cls(
            name=plan.name,
            version=plan.version,
            data=(*data, *linked),
            paths_by_variable=dict(exports),
            connections=service.connections or {},
        )

    def merge_data_paths(self, written: Sequence[DataPath]) -> tuple[DataPath, ...]:
        """Merge the paths that the program writes with the service's existing data paths."""
        # A variable must not lead the program away from data that it already has.
        linked_names = {PurePosixPath(path).name for path in self.data}
        entries = []
        for entry in written:
            if entry.variable in self.paths_by_variable:
                entries.append(replace(entry, path=self.paths_by_variable[entry.variable]))
            elif not entry.variable or PurePosixPath(entry.path).name not in linked_names:
                entries.append(entry)
        for path in self.data:
            name = path.rstrip("/")
            is_covered = any(f"{name}/".startswith(f"{entry.path}/") for entry in entries)
            if is_covered:
                continue
            # The existing path replaces the entries below it, unless a variable configures them.
            entries = [
                entry
                for entry in entries
                if entry.variable or not entry.path.startswith(f"{name}/")
            ]
            entries.append(DataPath(name, is_directory=path.endswith("/")))
        return tuple(entries)


def merge_former_values(text: str, former: Mapping[str, object]) -> tuple[str, list[str]]:
    """Copy the previous values into a newly generated default.toml.

    Return the resulting text and the previous keys that no longer exist.
    """
    # The previous values that haven't been copied yet, by table. The top-level table is named "".
    remaining = {
        "": {key: value for key, value in former.items() if not isinstance(value, Mapping)}
    }
    remaining |= {
        table: dict(values) for table, values in former.items() if isinstance(values, Mapping)
    }
    new_values = loads(text, thing="default.toml")
    lines: list[str] = []
    table = ""
    for line in text.splitlines():
        if line.startswith("["):
            lines += render_extra_variables(remaining, table)
            table = line[1 : line.index("]")]
        key = line.removeprefix("# ").partition(" = ")[0]
        value = remaining.get(table, {}).pop(key, None)
        if value is None and table in former and key in ("database", "literal_password"):
            continue  # The existing server keeps its database and its password.
        keep_line = value is None or (new_values[table] if table else new_values).get(key) == value
        lines.append(line if keep_line else dumps({key: value}).rstrip())
    lines += render_extra_variables(remaining, table)
    removed_keys = sorted(
        f"{table}.{key}".lstrip(".") for table, values in remaining.items() for key in values
    )
    return "".join(f"{line}\n" for line in lines), removed_keys


def render_extra_variables(remaining: Mapping[str, dict[str, object]], table: str) -> list[str]:
    """Consume and render the remaining entries of [env] or of a server's table."""
    variables = dict(remaining.get(table, {})) if table in ("env", *BACKING_SERVICES) else {}
    if variables:
        remaining[table].clear()
    return dumps(variables).splitlines()
