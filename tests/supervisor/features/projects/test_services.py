"""Tests for checking the health of a project's services."""

from functools import partial

from supervisor.model.lifecycle.events import ServiceHealth
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.verdict import is_service_healthy


def test_a_service_that_is_ready_but_unhealthy_needs_attention() -> None:
    row = partial(ServiceRow, service="web", state="ready", ready=True)
    assert is_service_healthy(row(health=ServiceHealth.HEALTHY))
    assert not is_service_healthy(row(health=ServiceHealth.UNHEALTHY))
