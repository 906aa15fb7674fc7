"""Attach the firewall to the supervisor."""

from supervisor.api.feature_hooks import FeatureHooks
from supervisor.cluster.census_sync import CensusSync
from supervisor.features.firewall.driver import Firewall
from supervisor.service.host import HostResources


class Hooks(FeatureHooks):
    def create_firewall(self, host: HostResources, sync: CensusSync) -> Firewall:
        return Firewall(host, sync)
