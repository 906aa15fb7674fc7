"""Record the groups' history, and carry out restores."""

from collections.abc import Iterator

from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.features.restore.driver import RestoreDriver
from supervisor.features.restore.recorder import HistoryRecorder


class Hooks(FeatureHooks):
    def create_parts(self, host: Host) -> Iterator[HostPart]:
        yield HistoryRecorder(host)
        yield RestoreDriver(host)
