"""Watch the load balancer targets in the background."""

from collections.abc import Iterator

from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.features.target_watch.stale_target_cleanup import StaleTargetCleaner
from supervisor.features.target_watch.target_health import TargetHealth


class Hooks(FeatureHooks):
    def create_parts(self, host: Host) -> Iterator[HostPart]:
        cleaner = StaleTargetCleaner(host)
        yield cleaner
        yield TargetHealth(host, cleaner)
