"""The points at which a feature attaches to the supervisor. feature_list.py lists the features."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache

from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.cluster.census_sync import CensusSync
from supervisor.feature_list import import_from_features
from supervisor.service.host import HostResources
from supervisor.service.protection import (
    BaseFirewall,
    BaseTunnel,
)


class FeatureHooks:
    """The base class of a feature's `Hooks`, which overrides only the methods that it needs."""

    def create_firewall(self, host: HostResources, sync: CensusSync) -> BaseFirewall | None:
        """Return the host's firewall, if this feature provides it."""
        return None

    def create_tunnel(self, host: HostResources) -> BaseTunnel | None:
        """Return the host's end of the private network, if this feature provides it."""
        return None

    def create_parts(self, host: Host) -> Iterable[HostPart]:
        """Return the feature's background components."""
        return ()


@cache
def load_features() -> tuple[FeatureHooks, ...]:
    return tuple(module.Hooks() for module in import_from_features("hooks"))
