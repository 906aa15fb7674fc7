"""Tests of how `stead up` chooses the backup schedule and the copy host.

The copy host keeps a second copy of the backups. It runs a service named PROJECT-archiver.
"""

from types import SimpleNamespace

import pytest

from stead.project.agent_protocol.replies import CopySurvey
from stead.project.steps.archivers import choose_copy_host
from stead.project.steps.backups import choose_schedule
from stead.project.steps.claims import reject_archiver_clash
from steadlib.errors import ConflictError
from supervisor.fleet.core.project_record import Record


def make_host(name, reply):
    return SimpleNamespace(id=name, label=name, services={}, call=lambda _: reply)


@pytest.mark.parametrize(
    ("free_space", "current_copy_host", "expected"),
    [
        ((9, 9), "", "b"),
        ((1, 9), "", "c"),
        ((1, 1), "", None),
        ((9, 6), "c", "c"),  # The current host stays while the copy fits.
        ((9, 1), "c", "b"),
        ((1, 1), "c", "c"),  # There is no better host.
        ((6, 9), "", "c"),  # Only c could restore the data.
        ((9, 9), "a", "b"),  # The data host cannot keep its own copy.
    ],
)
def test_copy_host_is_chosen_by_free_disk_space(free_space, current_copy_host, expected):
    """Host a stores the data, and `free_space` is the space on hosts b and c.

    A host needs more than 5 bytes to store the copy, and more than 7 to restore it as well.
    """
    members = [
        make_host(name, CopySurvey(needed_bytes=5, data_bytes=2, available_bytes=size, free_port=1))
        for name, size in zip("abc", (9, *free_space), strict=True)
    ]
    hosts = SimpleNamespace(
        configured=members,
        data_host=members[0],
        project=SimpleNamespace(service="shop", format_command=str),
        project_record=Record(copy_host=current_copy_host),
    )
    assert getattr(choose_copy_host(hosts), "id", None) == expected


def test_the_default_schedule_is_hourly_and_keeps_its_minute():
    # A new schedule uses the minute before the current time, which is 01:00:30.
    assert choose_schedule(setting="", current="17 3 * * *", now_s=3630) == "59 * * * *"
    assert choose_schedule(setting="", current="59 * * * *", now_s=5000) == "59 * * * *"
    assert choose_schedule(setting="@daily", current="59 * * * *", now_s=5000) == "@daily"


def test_a_new_application_cannot_take_the_name_of_an_archiver():
    """The name is accepted only while a project named mail-archiver already exists."""
    projects = ["mail", "mail-archiver"]
    host = make_host("a", SimpleNamespace(projects=projects))
    hosts = SimpleNamespace(configured=[host], project=SimpleNamespace(service="mail-archiver"))
    reject_archiver_clash(hosts)
    projects.pop()
    with pytest.raises(ConflictError):
        reject_archiver_clash(hosts)
