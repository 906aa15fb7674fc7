"""A fixture that shortens the time for which a supervisor watches a change for failures."""

from functools import partial

import pytest

from supervisor.api import waiter
from supervisor.model.lifecycle.events import ServicePlan
from supervisor.model.template_rendering import release

PERIOD_S = 2.0


@pytest.fixture(autouse=True)
def short_health_check_period(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the period from 10 s in every test of a module that imports this fixture.

    Commands such as `stead config apply` wait for the whole period. Only supervisors that are
    forked during the test inherit the shorter one.
    """
    monkeypatch.setattr(waiter, "TRIAL_S", PERIOD_S)
    monkeypatch.setattr(release, "ServicePlan", partial(ServicePlan, trial_s=PERIOD_S))
