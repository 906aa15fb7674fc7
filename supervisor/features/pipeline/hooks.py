"""Report the running releases to the depot."""

from collections.abc import Iterator

from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.features.pipeline.release_reporter import ReleaseReporter


class Hooks(FeatureHooks):
    def create_parts(self, host: Host) -> Iterator[HostPart]:
        yield ReleaseReporter(host)
