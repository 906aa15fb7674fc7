"""Tests for selecting the services of a project and checking their health."""

from functools import partial

from supervisor.features.projects.services import is_service_healthy, select_project_services
from supervisor.model.lifecycle.events import ServiceHealth
from supervisor.model.messages.service_status import ServiceRow


def test_a_service_that_is_ready_but_unhealthy_needs_attention() -> None:
    row = partial(ServiceRow, service="web", state="ready", ready=True)
    assert is_service_healthy(row(health=ServiceHealth.HEALTHY))
    assert not is_service_healthy(row(health=ServiceHealth.UNHEALTHY))


def test_a_users_service_is_not_mistaken_for_the_archiver() -> None:
    """The backup archiver of the project "mail" is named `mail-archiver`.

    A service with that name belongs to the project only if it runs the package `stead/backup`.
    """
    for ident, expected in (("stead/backup", ["mail-archiver"]), ("acme/mail-archiver", [])):
        row = ServiceRow(service="mail-archiver", state="ready", ident=ident)
        assert select_project_services("mail", {row.service: row}) == expected
