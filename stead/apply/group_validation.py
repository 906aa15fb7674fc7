"""Have a host of the ring validate a file's groups, and send it their configurations.

A *draft* is a group's spec and configuration as the file would leave them. The host checks it
against the package, and returns a *verdict*: an error, or facts such as the group's ports.

A request has a size limit that the configurations of a large fleet exceed, so they go in batches.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from stead.apply.ring import Ring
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
