"""A host attaches a share only with the proof that the other hosts see the same one."""

import pytest

from supervisor.fleet.core.data_reports import Home, ShareReport
from supervisor.fleet.core.shared_data_rules import Peer, Probe, Sharing, Step, decide_sharing

FOUND, MISSED = ShareReport(responses={"own": True}), ShareReport(responses={"own": False})
FAULTY, SILENT = ShareReport(has_fault=True), None
ATTACHED_AND_FOUND = ShareReport(is_attached=True, responses={"own": True})
ATTACHED_AND_MISSED = ShareReport(is_attached=True, responses={"own": False})


def decide(*reports, **fields):
    peers = (Peer(member_id=f"p{i}", name="", report=item) for i, item in enumerate(reports))
    defaults = {"own_id": "a", "challenge": "own", "probe": Probe(), "home": Home(1, "id")}
    return decide_sharing(Sharing(peers=tuple(peers), **defaults | fields))


@pytest.mark.parametrize(
    ("reports", "step"),
    [
        ((), Step.ATTACH),
        ((FAULTY, FAULTY), Step.ATTACH),
        ((SILENT,), Step.CHECK),
        ((FOUND, SILENT), Step.ATTACH),
        ((FOUND, MISSED), Step.ATTACH),
        ((MISSED, SILENT), Step.CHECK),
        ((MISSED,), Step.DISAGREE),
        ((FOUND, MISSED, MISSED), Step.DISAGREE),
        ((ATTACHED_AND_FOUND, MISSED, MISSED), Step.ATTACH),
        ((ATTACHED_AND_MISSED, FOUND, FOUND), Step.DISAGREE),
        ((ShareReport(is_attached=True), FOUND), Step.CHECK),
    ],
)
def test_attached_hosts_confirm_a_share_and_otherwise_a_majority_does(reports, step):
    assert decide(*reports) is step


def test_the_host_with_the_files_chooses_the_home():
    with_files = ShareReport(has_own_files=True, responses={"own": True})
    assert decide(FOUND, home=Home()) is Step.ATTACH
    assert decide(FOUND, home=Home(), own_id="z") is Step.AWAIT_FOUNDER
    assert decide(with_files, home=Home()) is Step.AWAIT_FOUNDER
    assert decide(FOUND, home=Home(), own_id="z", has_own_files=True) is Step.MOVE_IN
    assert decide(home=Home(), unshared_holders=("web1",)) is Step.AWAIT_HOLDER


def test_no_host_is_the_first_to_attach_while_another_adds_its_files():
    adding = {"adding_holders": ("web1",)}
    assert decide(**adding) is Step.AWAIT_HOLDER
    assert decide(ATTACHED_AND_FOUND, **adding) is Step.ATTACH
    assert decide(has_joined=True, is_adding=True, **adding) is Step.ATTACH
    assert decide(probe=Probe(is_attached=True), has_joined=True, is_adding=True) is Step.ATTACH


def test_a_host_that_misses_the_rings_news_stops_when_another_closes_the_share():
    probe = Probe(is_attached=True, closed_by="b")
    assert decide(probe=probe, has_joined=True) is Step.CLOSED
    assert decide(probe=probe, has_joined=True, own_id="b") is Step.ATTACH
