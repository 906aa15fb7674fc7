"""Create the components with which a supervisor judges its host, its services and the fleet.

Checkers         test the requirements that only this host can test
DepotChecks      test whether the depot has the running releases
VerdictReviewer  lets incidents and alerts follow the verdict
FleetSymptoms    reports lasting problems with the declared services
HostWatch        watches the host's disks, memory and clock
SymptomWatch     collects and publishes this host's symptoms
"""

from collections.abc import Iterator

from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.fleet.convergers import Convergers
from supervisor.health.check_scheduler import Checkers
from supervisor.health.depot_checks import DepotChecks
from supervisor.health.fleet_symptoms import FleetSymptoms
from supervisor.health.symptoms.disk_memory_clock_watch import HostWatch
from supervisor.health.symptoms.overdue_waits import WaitWatch
from supervisor.health.symptoms.symptom_watch import SymptomWatch
from supervisor.health.verdict_reviewer import VerdictReviewer


class HealthHooks(FeatureHooks):
    def create_parts(self, host: Host) -> Iterator[HostPart]:
        convergers = host.parts[Convergers]
        yield Checkers(host, convergers)
        yield DepotChecks(host)
        yield VerdictReviewer(host)
        yield FleetSymptoms(host, convergers)
        yield HostWatch(host)
        yield SymptomWatch(host, [WaitWatch(host, host.lifecycle).list_overdue])
