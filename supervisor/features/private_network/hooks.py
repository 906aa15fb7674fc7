"""Attach the private network to the supervisor."""

from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.features.private_network.monitor import NetworkMonitor
from supervisor.features.private_network.tunnel import Tunnel
from supervisor.service.host import HostResources


class Hooks(FeatureHooks):
    def create_tunnel(self, host: HostResources) -> Tunnel:
        return Tunnel(host)

    def create_parts(self, host: Host) -> list[HostPart]:
        return [NetworkMonitor(host)]
