"""Keep the snapshot of `--ring-snapshot` up to date."""

from collections.abc import Iterator

from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.features.snapshots.keeper import SnapshotKeeper


class Hooks(FeatureHooks):
    def create_parts(self, host: Host) -> Iterator[HostPart]:
        if url := host.settings.ring_snapshot:
            yield SnapshotKeeper(host, url)
