"""Start the component that follows the fleet's declaration."""

from collections.abc import Iterator

from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.features.fleet.change_driver import ChangeDriver
from supervisor.features.fleet.converger import Converger
from supervisor.features.fleet.electors import FleetElectors
from supervisor.features.fleet.publisher import Publisher
from supervisor.features.fleet.secrets.follower import ReaderFollower
from supervisor.features.fleet.symptoms import FleetSymptoms


class Hooks(FeatureHooks):
    def create_parts(self, host: Host) -> Iterator[HostPart]:
        converger = Converger(host)
        host.lifecycle.use_roles(converger)
        host.rollouts.use_declared(converger.declared)
        yield converger
        yield FleetElectors(host)
        yield ChangeDriver(host, converger.memory)
        yield Publisher()
        yield FleetSymptoms(host, converger)
        yield ReaderFollower(host)
