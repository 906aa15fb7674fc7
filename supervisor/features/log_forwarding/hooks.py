"""Start the forwarders that `--journald` and `--cloudwatch` select."""

from collections.abc import Iterator

from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.features.log_forwarding.cloudwatch import CloudWatch
from supervisor.features.log_forwarding.journald import Journald


class Hooks(FeatureHooks):
    def create_parts(self, host: Host) -> Iterator[HostPart]:
        if host.settings.journald:
            yield Journald(host)
        if host.settings.cloudwatch:
            yield CloudWatch(host, host.settings.cloudwatch)
