"""Tests for reverting an uploaded file when a service's `file-updated` hook rejects it.

A ring file is replicated to every member of a service group. A changed file is "on trial" until the
hook has run, and each member reports the result to the others.
"""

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
from supervisor.service.instance import Service
from tests.support.ring.records import member


def make_file(revision: int, data: bytes, name: str = "site.pem") -> RingFile:
    return RingFile(name=name, revision=revision, data=data)


FIRST, SECOND, THIRD = make_file(1, b"1"), make_file(2, b"2"), make_file(3, b"3")
OTHER = make_file(7, b"list", "list.txt")


def by_name(*files: RingFile) -> dict[str, RingFile]:
    return {file.name: file for file in files}


def test_only_changed_files_are_on_trial() -> None:
    assert select_files_on_trial(
        current=by_name(SECOND, OTHER), previous=by_name(FIRST, OTHER), open_trials={}
    ) == {"site.pem": FileOnTrial(SECOND, rollback_target=FIRST)}
    assert select_files_on_trial(current=by_name(FIRST), previous={}, open_trials={}) == {
        "site.pem": FileOnTrial(FIRST, rollback_target=None)
    }
    assert (
        select_files_on_trial(
            current=by_name(make_file(2, FIRST.data)), previous=by_name(FIRST), open_trials={}
        )
        == {}
    ), "unchanged content is not on trial"
    assert select_files_on_trial(current={}, previous=by_name(FIRST), open_trials={}) == {}, (
        "a removed file is not on trial"
    )


def test_rollback_target_is_revision_before_first_untested_one() -> None:
    on_trial = {"site.pem": FileOnTrial(SECOND, rollback_target=FIRST)}
    assert select_files_on_trial(
        current=by_name(THIRD), previous=by_name(SECOND), open_trials=on_trial
    ) == {"site.pem": FileOnTrial(THIRD, rollback_target=FIRST)}
    assert select_files_on_trial(
        current=by_name(SECOND, OTHER), previous=by_name(SECOND), open_trials=on_trial
    ) == {
        **on_trial,
        "list.txt": FileOnTrial(OTHER, rollback_target=None),
    }


def test_wire_format_keeps_latest_reports_and_drops_invalid_ones() -> None:
    reports = {
        f"{number}.pem": FileReport(number, "exited with code 1" if number == 11 else "")
        for number in range(12)
    }
    decoded = from_wire(to_wire(reports))
    # Only the last 8 of the 12 reports are sent.
    assert decoded == {f"{number}.pem": reports[f"{number}.pem"] for number in range(4, 12)}
    assert from_wire({"a": [1, ""], "b": ["1", ""], "c": 3, 4: [1, ""]}) == {
        "a": FileReport(revision=1)
    }
    assert from_wire(None) is None


def test_members_are_counted_by_their_reports() -> None:
    members = [
        member(hostname="h1", file_reports_by_name={"site.pem": FileReport(revision=2)}),
        member(
            hostname="h2",
            file_reports_by_name={
                "site.pem": FileReport(revision=2, hook_error="exited with code 1")
            },
        ),
        member(
            hostname="h3",
            file_reports_by_name={"site.pem": FileReport(revision=3, hook_error="a later one")},
        ),
        member(hostname="h4", file_reports_by_name={}),
        member(hostname="h5", file_reports_by_name=None),
    ]
    # h3's error concerns a later revision. h5 sends no reports, because it is not running.
    assert tally_file_reports(members, "site.pem", revision=2) == Tally(
        accepted=("h1", "h3", "h5"),
        rendered=("h1", "h3"),
        failed=(("h2", "exited with code 1"),),
        pending=("h4",),
    )


@pytest.mark.parametrize(
    ("current_file", "expected"),
    [
        (None, "the file was removed"),
        (SECOND, "the rejected version is still in place"),
        (
            replace(FIRST, revision=3, reverted_revision=2),
            "the previous file was restored as version 3",
        ),
        (THIRD, "the file was replaced by version 3"),  # Uploaded concurrently by another user.
    ],
)
def test_rejection_message_describes_current_file(
    current_file: RingFile | None, expected: str
) -> None:
    assert describe_rejection_outcome(revision=2, current_file=current_file) == expected


@pytest.mark.parametrize(
    ("age_s", "peer_reports", "is_kept"),
    [
        (
            5.0,
            {"site.pem": FileReport(revision=2)},
            False,
        ),  # One rejection reverts a recent upload.
        (7200.0, {"site.pem": FileReport(revision=2)}, True),
        # No peer has the file, because it was uploaded across the partition.
        (7200.0, {"site.pem": FileReport(revision=1)}, False),
        (7200.0, {"site.pem": FileReport(revision=2, hook_error="exited with code 1")}, False),
    ],
)
def test_reconnected_host_does_not_revert_file_that_peers_accepted_long_ago(
    age_s: float, peer_reports: dict[str, FileReport] | None, is_kept: bool
) -> None:
    """After a partition, the hook may reject a certificate that the peers have used for hours.

    Reverting would replace it with an expired one.
    """
    spawned: list[str] = []
    service = SimpleNamespace(
        spec=SimpleNamespace(service_group="web.default"),
        host=SimpleNamespace(
            census=SimpleNamespace(
                reachable_members=lambda _: [
                    member(hostname="h2", file_reports_by_name=peer_reports)
                ]
            ),
            journal=SimpleNamespace(write=lambda *_, **__: None),
        ),
        error_boundary=SimpleNamespace(spawn=lambda _, description: spawned.append(description)),
        published=SimpleNamespace(update=lambda: None),
    )
    trial = FileTrial(cast(Service, service))
    trial.begin([FIRST], hook_will_run=True)
    trial.begin([replace(SECOND, at=clock.wall() - age_s)], hook_will_run=True)
    trial.finish("exited with code 1")
    # A revert runs as a background task, so the file is kept if no task was spawned.
    assert (spawned == []) is is_kept
    assert trial.reports == {"site.pem": FileReport(revision=2, hook_error="exited with code 1")}
