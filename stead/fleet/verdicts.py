"""Have a host of the ring validate a file's groups, and send it their configurations.

A *draft* is a group's spec and configuration as the file would leave them. The host checks it
against the package, and returns a *verdict*: an error, or facts such as the group's ports.

A request has a size limit that the configurations of a large fleet exceed, so they go in batches.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from stead.fleet.fleet_file import FleetFile
from stead.fleet.ring import Ring
from steadlib.errors import ConfigError
from steadlib.limits import GROUP_CONFIG_MAX
from supervisor.fleet.messages import StageConfigs
from supervisor.fleet.planning_messages import CheckGroups, GroupDraft, GroupVerdict

BATCH_BYTES: Final = GROUP_CONFIG_MAX  # This leaves room for escapes and for the origin keys.


def split_by_size(texts: Mapping[str, str]) -> Iterator[list[str]]:
    """Yield the keys of the texts in batches. A batch exceeds the limit only with a single text."""
    batch: list[str] = []
    size = 0
    for name, text in texts.items():
        if batch and size + len(text.encode()) > BATCH_BYTES:
            yield batch
            batch, size = [], 0
        batch.append(name)
        size += len(text.encode())
    if batch:
        yield batch


def fetch_verdicts(
    ring: Ring,
    drafts: Mapping[str, GroupDraft],
    *,
    depot_url: str = "",
    depot_authority: str = "",
    origin_keys: tuple[str, ...] = (),
) -> dict[str, GroupVerdict]:
    """Return the verdicts by group. The other arguments say where to find the packages."""
    verdicts: dict[str, GroupVerdict] = {}
    for names in split_by_size({name: item.spec + item.config for name, item in drafts.items()}):
        batch = {name: drafts[name] for name in names}
        reply = ring.send(
            CheckGroups(
                drafts=batch,
                depot_url=depot_url,
                depot_authority=depot_authority,
                origin_keys=origin_keys,
            )
        )
        verdicts.update(reply)
    return verdicts


def stage_configs(ring: Ring, configs: Mapping[str, str]) -> None:
    """Send the host the new configurations, which the next publication names by their hashes."""
    for names in split_by_size(configs):
        ring.send(StageConfigs(texts=[configs[name] for name in names]))


def find_invalid_groups(
    fleet: FleetFile, drafts: Mapping[str, GroupDraft], verdicts: Mapping[str, GroupVerdict]
) -> Iterator[ConfigError]:
    """Yield an error for each invalid group, which names its tables."""
    for group, draft in drafts.items():
        if group in verdicts and (error := verdicts[group].error):
            tables = [f"[service.{group.partition('.')[0]}]"] if draft.spec else []
            if draft.config or not draft.spec:
                tables.append(f'[config."{group}"]')
            place = f"{fleet.source} {' with '.join(tables)}"
            remedy = "correct the file and apply it again"
            if missing_binds := verdicts[group].missing_binds:
                remedy = _suggest_binds(fleet, group.partition(".")[0], missing_binds)
            yield ConfigError(place, error, next=remedy)


def _suggest_binds(fleet: FleetFile, service: str, missing_binds: Sequence[str]) -> str:
    """Show a service's complete `binds` line. A bind is assumed to mean the service of its name."""
    present = [str(bind) for bind in fleet.services[service].spec.binds]
    groups = {name: str(entry.spec.service_group) for name, entry in fleet.services.items()}
    added = [f"{name}:{groups.get(name, 'SERVICE.GROUP')}" for name in missing_binds]
    line = f"binds = {json.dumps(present + added)}"
    return f"set {line} in [service.{service}]"
