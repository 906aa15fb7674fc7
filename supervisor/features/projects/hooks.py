"""Check this host's projects in the background, and guard their data."""

from collections.abc import Iterator

from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.features.projects.data_guard import ProjectData
from supervisor.features.projects.project_watch import ProjectWatch
from supervisor.fleet.data.keeper import DataKeeper


class Hooks(FeatureHooks):
    def create_parts(self, host: Host) -> Iterator[HostPart]:
        host.parts[DataKeeper].use_undeclared_guard(ProjectData(host))
        yield ProjectWatch(host)
