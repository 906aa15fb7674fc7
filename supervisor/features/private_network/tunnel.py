"""Read this host's view of the private network from the ring. This module performs no I/O."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from steadlib.errors import InputError
from supervisor.features.private_network.rules import (
    NETWORK_GROUP,
    NO_NETWORK,
    PrivateNetwork,
    read_private_network,
)
from supervisor.gossip.messages import Record
from supervisor.model.groups import config
from supervisor.model.groups.census_cache import RecordReader
from supervisor.model.spec.spec import ServiceGroup

GROUP: Final = ServiceGroup.parse(NETWORK_GROUP)
CONFIG_KEY: Final = config.make_config_key(GROUP)


class NetworkCache:
    """The private network, which is parsed once for each version of its configuration."""

    def __init__(self) -> None:
        self._record: Record | None = None
        self._network = NO_NETWORK

    def refresh(self, records: RecordReader, member_id: str) -> PrivateNetwork:
        if (record := records.get(CONFIG_KEY)) is not self._record:
            self._record, self._network = record, read_newest_network(records, member_id)
        return self._network


def read_newest_network(records: RecordReader, member_id: str) -> PrivateNetwork:
    """Read the newest valid version, so that a mistake moves no traffic out of the tunnel."""
    for record in records.history(CONFIG_KEY):
        if record.body is None:
            break
        with suppress(InputError, ValueError):
            return read_private_network(config.parse_record(record).parse_table(GROUP), member_id)
    return NO_NETWORK
