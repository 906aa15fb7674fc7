"""A service that joins a group is admitted and started with the group's desired state.

A state is a release and a configuration version. The sample group has rolled back from BAD to GOOD
and has quarantined BAD, which needs a bind (a dependency) that is not provided.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest

from hart.ident import Ident
from hart.root import Root
from steadlib.errors import InputError
from supervisor.cli.host.sup_run import preload_service
from supervisor.cluster.census_sync import CensusSync
from supervisor.cluster.rollout.core.document import QuarantinedRelease, Result, Rollout
from supervisor.cluster.rollout.core.joining import choose_first_state
from supervisor.cluster.rollout.core.proposal import RolloutCandidate
from supervisor.cluster.rollout.core.target import ANY_STATE, RolloutTarget
from supervisor.health.symptoms.symptom_watch import SymptomWatch
from supervisor.model.host_file import host_plan
from supervisor.model.host_file.entries import EntryId, EntryKind, HostEntries
from supervisor.model.messages.service import LoadOptions
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec, Strategy
from supervisor.model.storage.announced_services import announce
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_depot import SimulatedDepot
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

GROUP = ServiceGroup.parse("web.default")
OLD, GOOD, BAD = (Ident.parse_full(f"t/web/{number}.0/20260101000000") for number in (1, 2, 3))
SPEC = ServiceSpec(ident=GOOD.family, strategy=Strategy.ROLLING)
NEEDS_BIND = {"BINDS": "database=port\n"}
HOST_FILE = '[service.web]\nident = "t/web"\nupdate_strategy = "rolling"\n'
ROLLED_BACK = Rollout(
    group=GROUP,
    id="0123456789abcdef",
    target=RolloutTarget(BAD, config=0),
    base=RolloutTarget(GOOD, config=0),
    roster=(),
    result=Result.ROLLED_BACK,
    quarantine=(QuarantinedRelease(BAD, "it needs a bind", 0.0),),
)


@pytest.fixture
def depot() -> SimulatedDepot:
    depot = SimulatedDepot()
    depot.publish(str(GOOD))
    depot.publish(str(BAD), files=NEEDS_BIND)
    return depot


@pytest.fixture
def host(tmp_path: Path, depot: SimulatedDepot) -> Iterator[SimulatedSupervisor]:
    """Return a host that has only the release that its group has rolled back."""
    install_package(root := Root(tmp_path), str(BAD), files=NEEDS_BIND)
    with simulated(root, in_ring=True, depot=depot, parts=[SymptomWatch]) as host:
        host.soon(
            lambda: host.internals.tasks.create_task(
                host.internals.proposer.write(ROLLED_BACK, over=None)
            )
        )
        host.until("the rollout is stored", lambda: host.internals.rollouts.get_rollout(GROUP))
        yield host


@contextmanager
def unknown_ring() -> Iterator[None]:
    """Simulate a host that has not received the ring's state from its peers yet."""
    with patch.object(CensusSync, "waiting_reason", "no peer responds"):
        yield


def list_incidents(host: SimulatedSupervisor) -> list[str]:
    """Return each open incident as "event: reason"."""
    host.wait(20)
    return [
        f"{row['event']}: {row['because']}"
        for row in host.send_command("incident list")["incidents"]
    ]


@pytest.mark.parametrize(
    "spec",
    [
        replace(SPEC, ident=BAD),
        replace(SPEC, strategy=Strategy.AT_ONCE),
        replace(SPEC, ident=Ident("u", "web")),
    ],
)
def test_a_service_that_does_not_follow_its_group_chooses_its_own_release(
    spec: ServiceSpec,
) -> None:
    assert choose_first_state(spec, ROLLED_BACK, others=[]) == ANY_STATE


@pytest.mark.parametrize(
    "rollout",
    [
        replace(ROLLED_BACK, target=ANY_STATE),
        replace(ROLLED_BACK, result=Result.OPEN, quarantine=()),
    ],
)
def test_group_with_mixed_releases_offers_its_newest_verified_release(rollout: Rollout) -> None:
    """BAD is newer than GOOD, but it is either quarantined or still being rolled out."""
    others = [
        RolloutCandidate(id=b"", name="", running_state=RolloutTarget(release))
        for release in (OLD, GOOD, BAD)
    ]
    assert choose_first_state(
        SPEC, replace(rollout, base=RolloutTarget(release=None, config=4)), others
    ) == RolloutTarget(GOOD, config=4)


@pytest.mark.parametrize(
    "command", ["apply -", "svc load t/web --strategy=rolling", "svc load t/web"]
)
def test_installed_quarantined_release_is_ignored_on_load(
    host: SimulatedSupervisor, command: str
) -> None:
    result = host.stead(*command.split(), "--wait=60", stdin=HOST_FILE)
    assert result.returncode == 0, result.stderr
    assert f"{GOOD} is loaded" in result.stderr
    assert str(BAD) not in result.stderr
    assert host.service_status("web")["release"] == str(GOOD)


def test_a_dry_run_names_the_desired_release_without_installing_it(
    host: SimulatedSupervisor,
) -> None:
    assert (
        f"{GOOD} would be installed"
        in host.stead("apply", "-", "--dry-run", stdin=HOST_FILE).stderr
    )
    assert host.internals.installed_packages.find(GOOD) is None


def test_sup_run_is_not_blocked_by_the_quarantined_release(host: SimulatedSupervisor) -> None:
    with host.without_supervisor():
        preload_service(host.settings, "t/web", LoadOptions(strategy="rolling"), {})
    assert host.until_listed("web", "ready")["release"] == str(GOOD)


def test_load_before_the_first_sync_defers_the_choice_of_release(host: SimulatedSupervisor) -> None:
    with unknown_ring():
        assert host.load("t/web", strategy="rolling", wait_s=0)["release"] is None
    assert host.until_state("web", "ready")["release"] == str(GOOD)


def test_apply_changes_nothing_while_the_ring_is_unknown(host: SimulatedSupervisor) -> None:
    with unknown_ring():
        result = host.stead("apply", "-", stdin='[config."web.default"]\nword = "outdated"\n')
    assert "is not known yet: no peer responds" in result.stderr
    assert host.internals.group_configs.current_version(GROUP) == 0


def test_an_unreachable_depot_is_an_incident_until_a_retry_succeeds(
    host: SimulatedSupervisor, depot: SimulatedDepot
) -> None:
    depot.is_reachable = False
    assert "will keep trying" in host.stead("apply", "-", stdin=HOST_FILE).stderr
    assert list_incidents(host) == [
        "unhealthy: the host cannot join the group: depot: no depot is listening"
    ]
    depot.is_reachable = True
    assert host.until_state("web", "ready")["release"] == str(GOOD)
    assert list_incidents(host) == []


def test_a_refusal_is_an_incident_only_during_a_bootstrap(
    host: SimulatedSupervisor, depot: SimulatedDepot
) -> None:
    depot.publish(str(GOOD), files=NEEDS_BIND)
    assert host.stead("apply", "-", stdin=HOST_FILE).returncode == InputError.exit_code
    assert list_incidents(host) == []
    # A bootstrap announces the services that the new host is expected to run.
    announce(host.root.sup, ["web"])
    (incident,) = list_incidents(host)
    assert "needs the bind database" in incident


def test_host_file_of_a_new_host_provides_only_initial_values() -> None:
    """The file does not override a group that is already configured, or an existing file."""
    empty = ServiceGroup.parse("db.default")
    deleted, changed, new = (
        EntryId(EntryKind.FILE, str(group), name)
        for group, name in ((GROUP, "a"), (empty, "b"), (empty, "c"))
    )
    desired = host_plan.DesiredHost(
        config={GROUP: {"port": 1}, empty: {"port": 2}},
        entries=dict.fromkeys((deleted, changed, new), b"old"),
    )
    present = host_plan.CurrentHost(
        config={GROUP: host_plan.AppliedConfig(version=3, table={})},
        entries=HostEntries(values={changed: b"new"}),
    )
    initial, notes = host_plan.keep_group_config(desired, present)
    assert (initial.config, initial.entries) == ({empty: {"port": 2}}, {new: b"old"})
    assert [note.split()[0] for note in notes] == ["web.default"]


def test_sup_run_checks_new_options_of_a_service_that_has_run(host: SimulatedSupervisor) -> None:
    host.load("t/web", strategy="rolling")
    with host.without_supervisor(), pytest.raises(InputError, match="typo"):
        preload_service(host.settings, "t/web", LoadOptions(instances=["typo=2"]), {})


def test_a_service_is_loaded_although_the_groups_configuration_has_not_arrived(
    host: SimulatedSupervisor,
):
    """The ring's records arrive in any order."""
    stored = host.internals.rollouts.get_rollout(GROUP)
    rollout = replace(stored, base=RolloutTarget(GOOD, config=3))
    host.soon(
        lambda: host.internals.tasks.create_task(
            host.internals.proposer.write(rollout, over=stored)
        )
    )
    host.wait(1)
    host.load("t/web", strategy="rolling", wait_s=0)
    host.wait(10)
    assert (host.service_status("web")["state"], host.start_times("web")) == ("waiting", [])
