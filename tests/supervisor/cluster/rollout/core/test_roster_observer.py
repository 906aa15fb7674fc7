"""A supervisor follows a rollout from the changes of the ring's tables, also one that is too large
for earlier versions.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from hart.root import Root
from steadlib.errors import ConflictError
from steadlib.wire import decode, encode
from supervisor.base import clock
from supervisor.cluster.rollout.core.roster_observer import RosterObserver
from supervisor.cluster.rollout.core.steps import MemberReport, RolloutStep, RunningState
from supervisor.cluster.rollout.observed import REPORT_FACT_PREFIX
from supervisor.gossip.messages import MemberHealth
from supervisor.gossip.record_types import fact_prefix
from supervisor.gossip.records.fact_authors import FactAuthors
from supervisor.model.groups import at_risk
from supervisor.model.spec.spec import ServiceGroup
from supervisor.monitoring.doctor import doctor_probes
from supervisor.monitoring.doctor.rules import Facts
from tests.support.ring.large_ring import many_members
from tests.support.rollouts.large_group import key_of, tell, without_gossip
from tests.support.supervisor.real_supervisor import lay_package
from tests.support.supervisor.simulated_supervisor import Simulated

GROUP, NEXT = ServiceGroup("app-0", "default"), "t/app-0/2.0/20260101000000"


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Simulated]:
    with without_gossip(Root(tmp_path)) as made:
        lay_package(made.root, "t/app-0/1.0/20260101000000")
        yield made


def start(host: Simulated) -> None:
    lay_package(host.root, NEXT)
    host.ask("deploy start", group=str(GROUP), release=NEXT, by="ann", wait_s=0)


def first_host_knows(host: Simulated, *knows: str) -> None:
    record = host.inside.records.get(f"{fact_prefix(key_of(0).id)}host")
    assert record is not None
    tell(host, "host", [encode({**decode(record.body or b"", thing="host"), "knows": [*knows]})])


def test_after_each_change_the_view_is_that_of_a_new_observer(host: Simulated) -> None:
    many_members(host.inside, 4, 1)
    host.load("t/app-0", strategy="rolling")
    start(host)
    observed, records, members = host.inside.rollouts, host.inside.records, host.inside.ring.members
    change, first, second = (
        observed.get_rollout(GROUP),
        *(members.by_id[key_of(number).id] for number in (0, 1)),
    )
    assert change is not None
    said = MemberReport(
        revision_id=change.revision_id,
        rollout_id=change.id,
        attempt=1,
        step=RolloutStep.PREPARED,
        running_state=RunningState.BASE,
    )
    endangered = FactAuthors(at_risk.FACT_NAME)
    for happen in (
        lambda: tell(host, f"{REPORT_FACT_PREFIX}{GROUP}", [said.body()] * 3),
        lambda: tell(
            host, f"{REPORT_FACT_PREFIX}{GROUP}", [None, replace(said, serving=True).body()]
        ),
        lambda: tell(host, at_risk.FACT_NAME, [at_risk.encode_risk_fact("it is reclaimed")] * 2),
        lambda: tell(host, at_risk.FACT_NAME, [None]),
        lambda: members.set_health(first, MemberHealth.DEAD, 0, clock.now()),
        lambda: host.wait(3),
        lambda: members.set_health(second, MemberHealth.DEPARTED, 0, clock.now()),
        lambda: members.replace_announcement(
            second, second.announcement._replace(generation=2), MemberHealth.DEPARTED, clock.now()
        ),
        lambda: members.replace_announcement(
            second, second.announcement._replace(generation=3), MemberHealth.ALIVE, clock.now()
        ),
    ):
        before = observed.view(GROUP)
        happen()
        new = RosterObserver(
            change,
            observed.own_member_id,
            0.0,
            lambda each: observed.report(each, GROUP),
            observed.get_supervisor_version,
        )
        assert observed.view(GROUP) == new.view(records, members, None, clock.now()) != before
        assert endangered.find_in(records) == observed.view(GROUP).at_risk


def test_a_large_group_with_an_earlier_version_is_warned_of_refused_and_paused(
    host: Simulated, monkeypatch: pytest.MonkeyPatch
) -> None:
    many_members(host.inside, 256, 1)
    first_host_knows(host, "alarms")
    said, upgrade = (
        host.stead("svc", "load", "t/app-0", "--strategy", "rolling").stderr,
        "run `stead sup upgrade` on web-0",
    )
    assert "warning: app-0.default has 257 members, of which 1 run an older version" in said
    assert upgrade in host.stead("ring", "status").stdout
    monkeypatch.setattr(
        doctor_probes.client, "send_raw", lambda _, request, __: host.ask(request["command"])
    )
    assert [
        fix for _, _, fix in doctor_probes.add_supervisor(Facts(now=0), host.settings).ring_limits
    ] == [upgrade]
    with pytest.raises(ConflictError, match=r"web-0 runs Stead 0\.1\.0, which does not support"):
        start(host)

    first_host_knows(host, "alarms", "large rollouts")
    start(host)
    assert len(host.ask("deploy status", group=str(GROUP))["rows"]) == 257

    first_host_knows(host, "alarms")
    found = host.ask("deploy status", group=str(GROUP))
    assert (found["result"], found["because"][:24]) == ("paused", "web-0 runs Stead 0.1.0, ")
