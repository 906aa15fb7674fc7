"""The points at which a higher layer or a feature attaches to the supervisor (see assembly.py)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import Any, Final, Literal

from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.cluster.census_sync import CensusSync
from supervisor.service.host import HostResources
from supervisor.service.protection import BaseFirewall, BaseTunnel

SecretAction = Literal["reuse readers", "apply", "remove"]


class FeatureHooks:
    """The base class of a feature's `Hooks`, which overrides only the methods that it needs."""

    def create_firewall(self, host: HostResources, sync: CensusSync) -> BaseFirewall | None:
        """Return the host's firewall, if this feature provides it."""
        return None

    def create_tunnel(self, host: HostResources) -> BaseTunnel | None:
        """Return the host's end of the private network, if this feature provides it."""
        return None

    async def open_listener(self, host: Host) -> HostPart | None:
        """Start a server whose address the services' templates need, and return it as a part."""
        return None

    def create_parts(self, host: Host) -> Iterable[HostPart]:
        """Return the feature's background components."""
        return ()

    def on_cold_start(self, host: Host) -> None:
        """Act before the services start on a host on which none is running yet."""

    def announce_exit(self, host: Host, text: str) -> None:
        """Tell the other hosts of a shutdown or an upgrade that is about to begin."""

    async def before_upgrade(self, host: Host) -> None:
        """Save what the next supervisor needs. An upgrade does not close the parts."""

    def record_command(
        self, host: Host, fields: Mapping[str, object]
    ) -> AbstractContextManager[None]:
        """Return the context in which a command runs, unless it only reads."""
        return nullcontext()

    def check_secret_action(self, host: Host, group: str, name: str, action: SecretAction) -> None:
        """Raise an error if the action would harm a secret that the feature manages."""

    def check_earlier_config(
        self, host: Host, group: str, present: Mapping[str, Any], earlier: Mapping[str, Any]
    ) -> None:
        """Raise an error if a group must not return to an earlier configuration by itself."""

    def find_rotation_command(self, host: Host, group: str, name: str) -> str:
        """Return how to replace a secret that the feature keeps equal to other keys, or ""."""
        return ""

    def find_secret_version(self, host: Host, group: str, key: str) -> str:
        """Return the name of the version to use, if the feature chooses a key's value, or ""."""
        return ""


# The hooks of all layers and features, in the order in which their parts start.
HOOKS: Final[list[FeatureHooks]] = []
