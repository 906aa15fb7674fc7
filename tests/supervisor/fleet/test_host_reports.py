"""What the hosts' reports say about a declaration, and whose reports count."""

import pytest
from msgspec.structs import replace

from supervisor.fleet.core.declaration import Declaration, DeclaredHost
from supervisor.fleet.core.document import Content, Document, pack
from supervisor.fleet.core.document_format_1 import REJECTIONS_FACT, REJECTIONS_KEY, SpecChange
from supervisor.fleet.core.host_reports import (
    NO_PERMIT,
    NOT_RECEIVED,
    OBSTACLES_FACT,
    REPORT_FACT,
    Report,
    iter_hosts,
    read_obstacles,
    read_rejections,
)
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.status_types import Convergence, FleetHost, FleetService
from supervisor.gossip.keys.identity import announce
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth
from tests.support.explanations import assert_mentions
from tests.support.ring.records import ME, PEER, RING, fact, make_record_store, put
from tests.support.sim.fleet.declarations import declare_service

WEB = declare_service("web")
CONTENT = Content(declaration=Declaration(services={"web": WEB}), ancestry=(b"new", b"old"))
DOCUMENT = Document(2, CONTENT)
FIRST_DOCUMENT = replace(DOCUMENT, spec_changes={"web": SpecChange("web@new", fallback=WEB.spec)})
CONVERGED = FleetService(state=Convergence.CONVERGED)
REPORT = Report(
    format=2, revision=2, revision_id=b"new", claimed_roles=("web",), services={"web": CONVERGED}
)


class RingLock:
    """A lock that permits only the host ME to run the service."""

    is_locked = True

    def may_run(self, public_key, group):
        return (public_key, group) == (ME.public_key, "web.default")


def list_hosts(key, report, health=MemberHealth.SUSPECT, document=DOCUMENT, name=REPORT_FACT):
    records = make_record_store([fact(key, name, pack(report))])
    records.set_guard(RingLock())
    announcement = announce(
        key,
        ring=RING,
        generation=1,
        incarnation=0,
        session=bytes(8),
        host="127.0.0.1",
        port=9638,
        name="h1",
    )
    return list(iter_hosts(records, [RingMember(key.id, announcement, health, 0)], document))


@pytest.mark.parametrize(("key", "service"), [(ME, CONVERGED), (PEER, NO_PERMIT)])
def test_only_a_permitted_host_counts_as_converged(key, service):
    assert list_hosts(key, REPORT) == [
        FleetHost(
            name="h1",
            member_id=key.id.hex(),
            address="127.0.0.1",
            is_reachable=True,
            is_supported=True,
            roles=["web"],
            claimed_roles=["web"],
            revision=2,
            services={"web": service},
        )
    ]


def test_a_host_with_an_earlier_revision_has_services_to_load_and_unload():
    (host,) = list_hosts(ME, replace(REPORT, revision_id=b"old", services={"db": CONVERGED}))
    assert not host.is_current
    assert host.services == {"web": NOT_RECEIVED, "db": NOT_RECEIVED}


def test_a_departed_host_that_is_not_listed_is_omitted():
    assert list_hosts(ME, REPORT, MemberHealth.DEPARTED) == []


@pytest.mark.parametrize(("key", "rejections"), [(ME, {"web": "crash"}), (PEER, {})])
def test_only_a_permitted_host_undoes_the_current_change_of_format_1(key, rejections):
    body = pack({"web@new": "crash", "web@old": "hang"})
    records = make_record_store([fact(key, REJECTIONS_FACT, body)])
    records.set_guard(RingLock())
    assert read_rejections(records, FIRST_DOCUMENT) == rejections


def test_a_rejection_outlives_its_host_and_an_unreadable_report():
    records = make_record_store([fact(PEER, REJECTIONS_FACT, b"damaged")])
    put(records, REJECTIONS_KEY, pack({"web@new": "crash"}))
    assert read_rejections(records, FIRST_DOCUMENT) == {"web": "crash"}


def test_a_problem_and_an_unreadable_report_are_passed_on():
    assert list_hosts(ME, replace(REPORT, problem="no space"))[0].problem == "no space"
    for report in ("no report", replace(REPORT, claimed_roles=("x" * 50_000,) * 3)):
        assert_mentions(list_hosts(ME, report)[0].problem)


def test_a_failure_needs_a_permit_because_it_can_undo_a_change():
    report = replace(REPORT, services={"web": FleetService(state=Convergence.FAILED)})
    assert list_hosts(ME, report)[0].services == report.services
    assert list_hosts(PEER, report)[0].services == {"web": NO_PERMIT}


@pytest.mark.parametrize("state", Convergence)
def test_a_host_without_a_permit_has_a_say_only_about_undeclared_services(state):
    services = {"web": FleetService(state=state), "db": CONVERGED}
    (host,) = list_hosts(PEER, replace(REPORT, services=services))
    assert host.services == {"web": NO_PERMIT, "db": CONVERGED}


@pytest.mark.parametrize("state", Convergence)
def test_a_listed_host_needs_no_permit_to_report_that_it_is_still_installing(state):
    hosts = {"h1": DeclaredHost(("web",), PEER.id.hex())}
    content = replace(CONTENT, declaration=replace(CONTENT.declaration, hosts=hosts))
    status = FleetService(state=state, reason="installing")
    (host,) = list_hosts(
        PEER, replace(REPORT, services={"web": status}), document=Document(2, content)
    )
    assert host.services == {"web": status if state is Convergence.PENDING else NO_PERMIT}


def test_a_listed_host_keeps_its_roles_after_it_has_departed():
    declaration = Declaration(hosts={"h1": DeclaredHost(("db",), ME.id.hex())})
    document = Document(2, Content(declaration=declaration))
    (host,) = list_hosts(ME, REPORT, MemberHealth.DEPARTED, document)
    assert (host.roles, host.is_reachable) == (["db", "web"], False)


def test_a_stored_rejection_needs_no_report_and_ends_with_format_1():
    changes = {"web": SpecChange("web@new", WEB.spec, rejection="crash")}
    records = make_record_store()
    assert read_rejections(records, replace(DOCUMENT, spec_changes=changes)) == {"web": "crash"}
    put(records, REJECTIONS_KEY, pack({"web@new": "crash"}))
    assert read_rejections(records, DOCUMENT) == {}


@pytest.mark.parametrize(
    ("body", "obstacles"),
    [(pack({"step": NO_PERMIT}), {"step": NO_PERMIT}), (b"damaged", {}), (None, {})],
    ids=["readable", "damaged", "withdrawn"],
)
def test_only_readable_obstacles_count(body, obstacles):
    assert (
        read_obstacles(make_record_store([fact(ME, OBSTACLES_FACT, body)]), ME.id, FLEET_FILE)
        == obstacles
    )
