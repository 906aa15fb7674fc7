"""A host that has missed a restore is recognized, and is reset only if that harms nothing else."""

import pytest
from msgspec.structs import replace

from stead.cli.project.host_reset import CurrentRing, needs_reset
from stead.cli.project.last_deployment import LastDeployment
from stead.files import project_file
from stead.hosts.login import Login
from stead.hosts.preflight import Survey
from stead.targets.ssh.setup_rules import HostSurvey
from steadlib.errors import ConflictError
from supervisor.fleet.core.data_reports import DataStatus
from supervisor.fleet.core.declaration import Declaration, DeclaredHost
from supervisor.fleet.core.status_types import FleetRevision
from supervisor.fleet.messages import FleetState
from supervisor.model.backups.tasks import RestorePoint

OLD, NEW = "root@old", "root@new"
PROJECT = project_file.parse(f'name = "shop"\nhosts = ["{OLD}"]', "production")
RING = CurrentRing(declaration=Declaration(unstopped_hosts=(OLD,)), key_names=frozenset({"r-2"}))
STRANGER = replace(RING, declaration=Declaration())


def build_state(host, at, *, unstopped=(), **data):
    return FleetState(
        ring="r",
        revision=1,
        declaration=Declaration(
            hosts={host: DeclaredHost(("web",), host)}, unstopped_hosts=unstopped
        ),
        history=[FleetRevision(revision=1, by="ann", at=at, summary="")],
        hosts=[],
        data=[DataStatus(**{"service": "shop", "has_data": True, **data})],
    )


def remember(state):
    return LastDeployment().continue_with(state)


def test_hosts_with_an_earlier_generation_have_missed_a_restore():
    last = remember(build_state(NEW, 20, generation=5))

    assert last.is_missed_by(build_state(OLD, 30))
    assert not last.is_missed_by(build_state(NEW, 20, generation=5))
    assert not last.is_missed_by(build_state(OLD, 30, generation=6))


def test_the_backup_location_tells_a_machine_that_has_no_record():
    assert LastDeployment().is_missed_by(build_state(OLD, 10, newer_generation=5))
    assert not LastDeployment().is_missed_by(build_state(OLD, 10, generation=6, newer_generation=5))


def test_an_abandoned_host_without_data_is_outdated_until_the_project_returns_to_it():
    last = remember(build_state(NEW, 20, unstopped=(OLD,), has_data=False))

    assert last.is_missed_by(build_state(OLD, 10, has_data=False))
    assert not last.is_missed_by(build_state(OLD, 30, has_data=False))


def test_only_the_restored_backup_of_an_earlier_generation_needs_no_id():
    last = replace(remember(build_state(NEW, 20, generation=5)), base_backups=("base",))
    state = build_state(OLD, 0)

    last.refuse_older_backups({"shop": RestorePoint(backup_id="base", at=1)}, state)
    last.refuse_older_backups({"shop": RestorePoint(backup_id="own", at=1, generation=5)}, state)
    with pytest.raises(ConflictError):
        last.refuse_older_backups({"shop": RestorePoint(backup_id="other", at=1)}, state)


def test_a_restore_that_was_rolled_back_outdates_no_backup():
    state = build_state(OLD, 10, generation=5, is_returned=True)

    remember(state).refuse_older_backups({"shop": RestorePoint(backup_id="own", at=1)}, state)


@pytest.mark.parametrize(
    ("services", "keys", "former_keys", "ring", "is_reset"),
    [
        pytest.param("shop shop-redis web-server", "r-1", "", RING, True, id="abandoned"),
        pytest.param("shop shop-staging", "r-1", "", RING, False, id="shared"),
        pytest.param("shop", "r-1", "", STRANGER, False, id="running, but not abandoned"),
        pytest.param("shop", "r-1", "", None, False, id="the only one that runs"),
        pytest.param("shop", "", "r-2", STRANGER, True, id="stopped after its return"),
        pytest.param("web-server", "", "r-2", STRANGER, False, id="removed from this ring"),
        pytest.param("web-server", "", "r-1", STRANGER, True, id="removed from a lost ring"),
        pytest.param("web-server", "", "r-1", None, True, id="removed, and all others are lost"),
        pytest.param("", "", "", RING, False, id="new"),
    ],
)
def test_which_hosts_are_reset(services, keys, former_keys, ring, is_reset):
    survey = HostSurvey(
        system=Survey.parse(f"stead-survey services {services}"),
        ring_keys=frozenset(keys.split()),
        former_ring_keys=frozenset(former_keys.split()),
    )

    assert needs_reset(PROJECT, Login.parse(OLD), survey, ring) is is_reset
