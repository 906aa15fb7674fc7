"""What a release's package says about its configuration: its defaults, its schema and its ports.

`stead apply` checks each *draft*, a group as the fleet file would leave it, against the release.
The resulting *verdict* has the converted configuration, and what the plan warns about, such as
typos.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from difflib import get_close_matches
from typing import Any, Final, cast

from hart.config.declared_types import convert_to_declared_types
from hart.config.layers import merge
from hart.config.schema import Problem
from hart.metafiles import Metadata
from hart.toml import dumps, loads
from steadlib.errors import ConfigError, SteadError
from supervisor.base.text import flatten_table
from supervisor.fleet.planning_messages import GroupDraft, GroupVerdict
from supervisor.model.groups.web_table import WEB_KEY, has_web_table, without_web_table
from supervisor.model.lifecycle.processes import parse_processes
from supervisor.model.spec.spec import ServiceSpec, check_binds
from supervisor.model.template_rendering.disclosure import exported_ports, parse_port
from supervisor.model.template_rendering.package_schema import load_schema

# The configuration keys that may hold the address on which a service listens.
ADDRESS_KEYS: Final = ("listen", "bind", "address", "host")
# How similar a key must be to a default, from 0 to 1. This admits "prot" for "port".
TYPO_SIMILARITY: Final = 0.75

Config = Mapping[str, Any]


def _find_near_keys(config: Config, defaults: Config, path: str = "") -> Iterator[tuple[str, str]]:
    unset = sorted(defaults.keys() - config.keys())
    for key, value in config.items():
        if key not in defaults:
            for intended in get_close_matches(key.lower(), unset, n=1, cutoff=TYPO_SIMILARITY):
                yield path + key, path + intended
        elif isinstance(value, Mapping) and isinstance(defaults[key], Mapping):
            yield from _find_near_keys(value, defaults[key], f"{path}{key}.")


def reject_draft(draft: GroupDraft, error: SteadError) -> GroupVerdict:
    """Return the verdict for a draft whose check has raised an error."""
    missing_binds = cast("list[str]", error.data.get("missing_binds", []))
    missing_keys = cast("list[str]", error.data.get("missing_keys", []))
    return GroupVerdict(
        config=draft.config,
        error=error.cause,
        missing_binds=missing_binds,
        missing_keys=missing_keys,
    )


class ReleaseSettings:
    def __init__(self, metadata: Metadata) -> None:
        self.metadata = metadata
        self.defaults = loads(metadata.default_config, thing="default.toml")
        self.schema = load_schema(metadata)

    @property
    def default_addresses(self) -> dict[str, str]:
        return {key: str(self.defaults[key]) for key in ADDRESS_KEYS if key in self.defaults}

    def convert(self, config: Config) -> dict[str, Any]:
        """Return a configuration with the types that the schema declares."""
        return convert_to_declared_types(config, self.schema) if self.schema else dict(config)

    def list_problems(self, config: Config) -> list[Problem]:
        if self.schema is None:
            return []
        merged = merge(self.defaults, config)
        # The `[web]` table has routes for the reverse proxy, unless the package defines that key.
        if has_web_table(merged) and WEB_KEY not in {*self.schema.keys(), *self.defaults}:
            merged = without_web_table(merged)
        return self.schema.check(self.convert(merged))

    def find_misspelt_keys(self, config: Config) -> dict[str, str]:
        """Return the unknown keys that resemble a default, each with that default's key.

        Without a schema, which would reject them, such keys may be intended.
        """
        return {} if self.schema else dict(_find_near_keys(config, self.defaults))

    def list_ports(self, config: Config) -> list[int]:
        exported = exported_ports(self.metadata, merge(self.defaults, config))
        return sorted({*filter(None, map(parse_port, flatten_table(merge(*exported)).values()))})

    def judge(
        self, group: str, draft: GroupDraft, config: Config, problems: Sequence[Problem]
    ) -> GroupVerdict:
        """Return what the release says about a draft with this converted configuration.

        Raise an error if its binds are wrong, or for `problems`, which the schema has found.
        """
        spec = ServiceSpec.parse(draft.spec, thing=group) if draft.spec else None
        if spec is not None:
            check_binds(spec, self.metadata.binds)
        if problems:
            summary = "; ".join(f"{problem.key}: {problem.message}" for problem in problems[:5])
            missing_keys = [problem.key for problem in problems if problem.is_missing]
            raise ConfigError(group, summary, missing_keys=missing_keys)
        subject = f"service.toml of {self.metadata.ident}"
        tables = loads(self.metadata.service or "", thing=subject)
        processes = parse_processes(tables, new_privileges=None, subject=subject)
        kept_keys = map(".".join, draft.scope.kept if draft.scope is not None else ())
        published = {item.port for item in spec.publish if item.port} if spec else set()
        return GroupVerdict(
            config=dumps(config),
            misspelt_keys=self.find_misspelt_keys(config),
            unknown_keys=[] if self.schema else sorted(config.keys() - self.defaults.keys()),
            misspelt_kept_keys=[key for key in kept_keys if self._is_misspelt(key)],
            workers=sorted(name for name, item in processes.items() if item.schedule is None),
            jobs=sorted(name for name, item in processes.items() if item.schedule is not None),
            unmentioned_ports=sorted(published - self._list_numbers(config)),
            ports=self.list_ports(config),
            default_addresses=self.default_addresses,
            secret_keys=sorted(self.schema.secrets()) if self.schema else [],
            declared_keys=sorted(self.schema.declared()) if self.schema else [],
        )

    def _list_numbers(self, config: Config) -> set[int]:
        """Return the numbers in the settings and in the plan, any of which may be a port."""
        text = f"{dumps(merge(self.defaults, config))}\n{self.metadata.manifest}"
        return set(map(int, re.findall(r"\b[0-9]{1,5}\b", text)))

    def needs_edit(self, running: ReleaseSettings, current: Config, edited: Config) -> bool:
        """Return whether an edit is meant for this release rather than for the running one.

        It is if this release rejects the `current` configuration, or alone knows an added key.
        """
        known = running.list_problems(current)
        if any(problem not in known for problem in self.list_problems(current)):
            return True
        added = flatten_table(edited).keys() - flatten_table(current).keys()
        return any(self._knows(key) and not running._knows(key) for key in added)

    def _knows(self, key: str) -> bool:
        """Return whether the defaults or the schema mention a dotted key, or a table above it."""
        return any(key == name or key.startswith(f"{name}.") for name in self._list_known_keys())

    def _is_misspelt(self, key: str) -> bool:
        """Return whether they mention neither a key nor its table, but a similar key."""
        names = self._list_known_keys()
        is_known = self._knows(key) or any(name.startswith(f"{key}.") for name in names)
        return not is_known and bool(get_close_matches(key, names, cutoff=TYPO_SIMILARITY))

    def _list_known_keys(self) -> set[str]:
        known = set(flatten_table(self.defaults))
        if self.schema is not None:
            known |= self.schema.keys() | self.schema.declared()
        return known
