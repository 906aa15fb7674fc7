"""Which files a failed `file-updated` hook puts back, and to which content."""

from __future__ import annotations

from types import SimpleNamespace
from typing import cast

import pytest
from msgspec.structs import replace

from supervisor.api.commands.configuration.file import describe_rejection_outcome
from supervisor.base import clock
from supervisor.model.groups.acknowledgements import Tally
from supervisor.model.groups.census import FileReport
from supervisor.model.groups.file_reports import from_wire, tally_file_reports, to_wire
from supervisor.model.groups.files import RingFile
from supervisor.service.auto_rollback.files import FileOnTrial, FileTrial, select_files_on_trial
from supervisor.service.interfaces import ServicePort
from tests.support.ring.records import member


def ring_file(revision: int, data: bytes, name: str = "site.pem") -> RingFile:
    return RingFile(name=name, revision=revision, data=data)


FIRST, SECOND, THIRD = ring_file(1, b"1"), ring_file(2, b"2"), ring_file(3, b"3")
OTHER = ring_file(7, b"list", "list.txt")


def by_name(*files: RingFile) -> dict[str, RingFile]:
    return {file.name: file for file in files}


def test_only_changed_files_are_on_trial() -> None:
    assert select_files_on_trial(by_name(SECOND, OTHER), by_name(FIRST, OTHER), {}) == {
        "site.pem": FileOnTrial(SECOND, FIRST)
    }
    assert select_files_on_trial(by_name(FIRST), {}, {}) == {"site.pem": FileOnTrial(FIRST, None)}
    assert select_files_on_trial(by_name(ring_file(2, FIRST.data)), by_name(FIRST), {}) == {}, (
        "the same content"
    )
    assert select_files_on_trial({}, by_name(FIRST), {}) == {}, "a removal"


def test_of_several_revisions_the_one_before_the_first_is_good() -> None:
    running = {"site.pem": FileOnTrial(SECOND, FIRST)}
    assert select_files_on_trial(by_name(THIRD), by_name(SECOND), running) == {
        "site.pem": FileOnTrial(THIRD, FIRST)
    }
    assert select_files_on_trial(by_name(SECOND, OTHER), by_name(SECOND), running) == {
        **running,
        "list.txt": FileOnTrial(OTHER, None),
    }


def test_reports_of_the_last_files_travel_in_a_fact() -> None:
    reports = {
        f"{number}.pem": FileReport(number, "exited with code 1" if number == 11 else "")
        for number in range(12)
    }
    found = from_wire(to_wire(reports))
    assert found == {f"{number}.pem": reports[f"{number}.pem"] for number in range(4, 12)}
    assert from_wire({"a": [1, ""], "b": ["1", ""], "c": 3, 4: [1, ""]}) == {"a": FileReport(1)}
    assert from_wire(None) is None


def test_members_are_counted_by_their_reports() -> None:
    members = [
        member(hostname="h1", file_reports_by_name={"site.pem": FileReport(2)}),
        member(
            hostname="h2", file_reports_by_name={"site.pem": FileReport(2, "exited with code 1")}
        ),
        member(hostname="h3", file_reports_by_name={"site.pem": FileReport(3, "a later one")}),
        member(hostname="h4", file_reports_by_name={}),
        member(hostname="h5", file_reports_by_name=None),
    ]
    assert tally_file_reports(members, "site.pem", 2) == Tally(
        accepted=("h1", "h3"),
        rendered=("h1", "h3"),
        too_old=("h5",),
        failed=(("h2", "exited with code 1"),),
        pending=("h4",),
    )


@pytest.mark.parametrize(
    ("present", "said"),
    [
        (None, "the file was removed"),
        (SECOND, "the rejected version is still in place"),
        (
            replace(FIRST, revision=3, reverted_revision=2),
            "the previous file was restored as version 3",
        ),
        (THIRD, "the file was replaced by version 3"),  # by another person, meanwhile
    ],
)
def test_the_answer_to_a_refused_file_says_what_the_group_has_now(
    present: RingFile | None, said: str
) -> None:
    assert describe_rejection_outcome(2, present) == said


@pytest.mark.parametrize(
    ("age_s", "others", "stays"),
    [
        (5.0, {"site.pem": FileReport(2)}, False),  # the usual case: one refusal is enough
        (7200.0, {"site.pem": FileReport(2)}, True),
        (7200.0, None, True),  # an earlier version, which says nothing
        # no other member has it: it was uploaded on the other side
        (7200.0, {"site.pem": FileReport(1)}, False),
        (7200.0, {"site.pem": FileReport(2, "exited with code 1")}, False),
    ],
)
def test_a_host_that_was_away_takes_no_file_from_the_others(
    age_s: float, others: dict[str, FileReport] | None, stays: bool
) -> None:
    """After a network partition its hook fails with a certificate that the others have had for
    hours. What it had before has expired.
    """
    spawned: list[str] = []
    service = SimpleNamespace(
        spec=SimpleNamespace(service_group="web.default"),
        host=SimpleNamespace(
            census=SimpleNamespace(
                reachable_members=lambda _: [member(hostname="h2", file_reports_by_name=others)]
            ),
            journal=SimpleNamespace(write=lambda *_, **__: None),
        ),
        error_boundary=SimpleNamespace(spawn=lambda _, what: spawned.append(what)),
        published=SimpleNamespace(update=lambda: None),
    )
    trial = FileTrial(cast(ServicePort, service))
    trial.begin([FIRST], hook_will_run=True)
    trial.begin([replace(SECOND, at=clock.wall() - age_s)], hook_will_run=True)
    trial.finish("exited with code 1")
    assert (spawned == []) is stays
    assert trial.reports == {"site.pem": FileReport(2, "exited with code 1")}
