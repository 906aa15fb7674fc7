"""Watch this host and its services in the background."""

from collections.abc import Iterator

from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.features.symptoms.host_watch import HostWatch
from supervisor.features.symptoms.symptom_watch import SymptomWatch
from supervisor.features.symptoms.waits import WaitWatch


class Hooks(FeatureHooks):
    def create_parts(self, host: Host) -> Iterator[HostPart]:
        yield HostWatch(host)
        yield SymptomWatch(host, [WaitWatch(host, host.lifecycle).list_overdue])
