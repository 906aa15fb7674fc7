"""Start the gateway, and make its address available to templates."""

from __future__ import annotations

from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.features.gateway.server import Gateway, create_gateway
from supervisor.ring.own_address import resolve_advertised_address


class Hooks(FeatureHooks):
    async def open_listener(self, host: Host) -> Gateway | None:
        gateway = create_gateway(host)
        if gateway is not None:
            await gateway.start()
            if gateway.is_open:
                host.firewall.hide_gateway(lambda: gateway.address)
            listen_address, port = gateway.address
            host.set_gateway_address(resolve_advertised_address(listen_address, host.sys.ip), port)
        return gateway
