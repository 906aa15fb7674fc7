"""The verdict names the cause of an incident, so that one outage raises one alert."""

import pytest

from supervisor.health.core.alerts import find_additions
from supervisor.health.core.judgement import Verdict
from supervisor.health.core.observations import Observation, ProblemKind


@pytest.mark.parametrize("kind", [ProblemKind.HOST_LOST, ProblemKind.DISK_FULL])
def test_the_failure_of_a_host_explains_failing_requests(kind: ProblemKind) -> None:
    cause = Observation(kind=kind, host="web1", incident_key="host")
    errors = Observation(kind=ProblemKind.INCIDENT, group="shop.default", incident_key="responses")
    verdict = Verdict(results={}, roots={cause: cause, errors: cause}, now=0)
    assert find_additions(verdict, {}, ()).cause_keys == {"responses": "host"}
