"""Record the groups' history, keep its releases, and carry out restores."""

from collections.abc import Iterator

from hart.ident import Ident
from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.features.restore.driver import RestoreDriver
from supervisor.features.restore.recorder import HistoryRecorder


class Hooks(FeatureHooks):
    def create_parts(self, host: Host) -> Iterator[HostPart]:
        yield HistoryRecorder(host)
        yield RestoreDriver(host)

    def list_retained_releases(self, host: Host) -> set[Ident] | None:
        return host.parts[HistoryRecorder].retained_releases
