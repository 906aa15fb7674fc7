"""The table of faults for a replicated PostgreSQL with default settings. `-s` shows the pauses.

After each scenario, every member must have every acknowledged write, no two members may have led at
once, and the group must be synchronous again.
"""

import pytest

from supervisor.base import clock
from tests.support.fleet.namespaces import find_namespace_obstacle
from tests.support.plans.cluster import Lab
from tests.support.plans.fault_cluster import SteadCluster
from tests.support.plans.fault_scenarios import (
    ELECTION_S,
    PAIR,
    SCENARIOS,
    TRIO,
    VOTER,
    leader_loses_power,
    standby_loses_power,
)
from tests.support.plans.packages import build_plan, build_released_plan, install_archives
from tests.support.released.locked_hosts import CURRENT, Installations
from tests.support.released.releases import STEAD

RELEASE = "5c25f994"
pytestmark = [
    pytest.mark.network,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(bool(skip_reason := find_namespace_obstacle()), reason=skip_reason),
]


@pytest.mark.parametrize(
    ("scenario", "layout", "pause_max_s"),
    [
        pytest.param(scenario, layout, pause_max_s, id=f"{scenario.__name__}-{layout}")
        for scenario, layouts, pause_max_s in SCENARIOS
        for layout in layouts
    ],
)
def test_no_acknowledged_write_is_lost(tmp_path, scenario, layout, pause_max_s):
    with SteadCluster.start(tmp_path, layout) as lab:
        lab.await_synchronous()
        began_at = clock.now()

        scenario(lab)

        lab.restore()
        lab.await_synchronous()
        lab.await_client()
        pause_s = lab.measure_pause(began_at)
        print(f"{scenario.__name__}, {layout}: writes paused for at most {pause_s:.2f} s")
        assert pause_max_s is None or pause_s <= pause_max_s, lab.describe()


@pytest.mark.parametrize(("lag_mib", "is_replaced"), [(0, True), (8, False)])
def test_an_asynchronous_standby_leads_only_within_the_bound(tmp_path, lag_mib, is_replaced):
    with SteadCluster.start(tmp_path, VOTER, "settings.synchronous_standby_names=") as lab:
        note = lab.get_path(lab.leader, "var/leader-note")
        lab.until("the standby may take over", lambda: " " in note.read_text())
        floor = note.read_text().splitlines()[-1]
        with lab.block_replication(lab.leader, lab.standbys if lag_mib else [2]):
            if lag_mib:
                message = f"repeat('x', {lag_mib << 20})"
                lab.query(lab.leader, f"SELECT pg_logical_emit_message(true, 'lag', {message})")
                lab.until(
                    "the leader has noted its position", lambda: floor not in note.read_text()
                )
            lab.power_off(lab.leader)
        if is_replaced:
            lab.await_client()
        else:
            lab.require_no_writes(ELECTION_S + 20)
            lab.restore()


class ReleasedCluster(SteadCluster):
    """Hosts that boot the released version of Stead, until they are upgraded."""

    def create(self, *settings):
        self.pythons = Installations(self.base)
        self.versions = dict.fromkeys(range(self.host_count), RELEASE)
        super().create(*settings)

    def start_programs(self, number, *options):
        stead = (self.pythons[self.versions[number]], *STEAD)
        Lab.boot(self, number, "--no-mdns", *options, stead=stead)

    def upgrade(self, number):
        self.run("sup", "upgrade", f"--python={self.pythons[CURRENT]}", on=number)
        self.versions[number] = CURRENT


@pytest.mark.parametrize(
    ("layout", "settings", "fault"),
    [
        (PAIR, (), standby_loses_power),
        (TRIO, ("settings.synchronous_standby_names=ANY 1 (*)",), leader_loses_power),
    ],
)
def test_a_group_of_the_release_adopts_the_rules(tmp_path, layout, settings, fault):
    released, archives = build_released_plan("postgresql", RELEASE), build_plan("postgresql")
    with ReleasedCluster.start(tmp_path, layout, *settings, archives=released) as lab:
        for number in lab.hosts:
            lab.upgrade(number)
            lab.await_client()
            package = install_archives(archives, lab.root(number), lab.keys)

        lab.run("rollout", "start", lab.group, f"--release={package.ident}", "--wait=200")

        lab.restore()
        lab.await_synchronous()
        assert len({timeline for _, _, timeline in lab.local_writes}) <= 2
        lab.read_roles()
        fault(lab)
        lab.restore()
