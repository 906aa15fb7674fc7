"""Tests for judging a release by the HTTP error rate of all hosts, during and after its rollout.

`site` is a simulated fleet that has received `rate` requests per second for `age_s` seconds.
`site.error_rates` sets the share of failing requests for the releases `site.old` and `site.new`.
`site.new_since` is the time of the new release's first request, and `site.failed` counts failed
requests. With `overlap`, both releases run side by side on a host.
"""

import pytest

from supervisor.cluster.rollout.member import LocalMember
from supervisor.health.symptoms.ring_symptoms import collect_all_symptoms, get_rollout_statuses
from supervisor.model.verdict import Level
from tests.support.sim.fleet.traffic import visited_site

pytestmark = pytest.mark.simulation


def read_symptoms(site):
    """Return the first host's problems by topic. The topic "release" blames the new release."""
    host = site.fleet.hosts[0].internals
    states = {name: status.state for name, status in get_rollout_statuses(host.rollouts).items()}
    symptoms, _ = collect_all_symptoms(host, host.rollouts, states)
    return {symptom.topic: symptom.level for symptom in symptoms if symptom.topic}


# These cases contain every pair of values. tests/sim/test_traffic.py checks all combinations.
@pytest.mark.parametrize(
    ("rate", "hosts", "overlap"),
    [(0.5, 1, False), (0.5, 3, True), (4, 1, True), (4, 3, False), (50, 1, True), (50, 3, False)],
)
def test_a_release_that_fails_a_fifth_of_its_requests_is_caught(tmp_path, rate, hosts, overlap):
    with visited_site(tmp_path, rate=rate, hosts=hosts, overlap=overlap) as site:
        site.error_rates = {site.new: 0.2}
        site.deploy()
        site.until(lambda: site.alerts or "failure" in site.send_command("deploy status"))
        seconds = site.fleet.now - site.new_since
        result = site.finish()["result"]
        print(f"{rate=} {hosts=} {overlap=}: {result}, {site.failed} failed, {seconds:.1f} s")
        # A busy site without overlap must react within 5 s, and any other within 25 errors.
        assert seconds <= 5 if rate == 50 and not overlap else site.failed <= 25
        # If the rollout finished before the errors were detected, the release is reported.
        assert read_symptoms(site) == ({"release": Level.FAILED} if result == "done" else {})


def test_an_update_is_unverified_until_all_hosts_together_have_enough_requests(tmp_path):
    with visited_site(tmp_path, rate=0, hosts=3, age_s=1) as site:
        site.deploy()
        status = site.finish()
        assert (status["result"], status["traffic"]["level"]) == ("done", "unverified")
        assert read_symptoms(site) == {"traffic": Level.UNVERIFIED}
        site.rate = 1
        site.until(lambda: not read_symptoms(site))
        assert 40 <= site.send_command("deploy status")["traffic"]["requests"] < 60
        assert not site.alerts


@pytest.mark.parametrize("repair", ["rollback", "recovery"])
def test_monitoring_survives_idle_time_and_restarts_and_resolves_its_incident(tmp_path, repair):
    with visited_site(tmp_path, rate=0.5, clients=1) as site:
        site.rate, site.error_rates = 0, {site.new: 1.0}
        site.deploy()
        site.finish()
        site.fleet.hosts[0].kill_supervisor()
        site.fleet.wait(900)
        site.rate = 0.5
        site.until(lambda: site.alerts)
        site.wait(60)
        site.fleet.hosts[0].kill_supervisor()
        site.fleet.wait(20)
        assert read_symptoms(site) == {"release": Level.FAILED}
        if repair == "rollback":
            site.rate = 0
            site.send_command("deploy rollback")
        else:
            site.error_rates = {}
        site.until(lambda: Level.FAILED not in read_symptoms(site).values(), within_s=40)
        site.wait(60)
        assert len(site.alerts) == 1


def test_errors_on_a_finished_host_stop_the_rollout(tmp_path):
    with visited_site(tmp_path, rate=12, hosts=3) as site:
        site.deploy()
        site.until(lambda: site.new_since)
        site.send_command("deploy pause")
        site.wait(30)
        site.error_rates = {site.new: 0.3}
        assert site.finish()["result"] == "rolled back"


@pytest.mark.parametrize(("later_rate", "result"), [(0, "rolled back"), (12, "done")])
def test_a_rollout_does_not_continue_past_an_unconfirmed_outage(tmp_path, later_rate, result):
    """After a burst of errors, only later successful requests can clear the release."""
    with visited_site(tmp_path, rate=12, hosts=3, age_s=20) as site:
        site.deploy()
        site.until(lambda: site.new_since)
        site.send_command("deploy pause")
        site.wait(30)
        site.rate, site.error_rates = 100, {site.new: 1.0}
        site.wait(1)
        site.rate, site.error_rates = later_rate, {}
        site.wait(5)
        site.send_command("deploy resume")
        assert site.finish()["result"] == result


@pytest.mark.parametrize("is_finished", [False, True])
def test_a_lost_database_host_is_not_blamed_on_the_release(tmp_path, is_finished):
    with visited_site(tmp_path, rate=50) as site:
        site.fleet.publish("t/web-postgresql/1")
        database = site.fleet.add_host(load=False)
        database.load("t/web-postgresql")
        site.deploy()
        site.until(lambda: site.new_since)
        if is_finished:
            site.finish()
        database.power_off()
        site.error_rates = {site.old: 1.0, site.new: 1.0}
        for _ in range(60):
            site.wait(1)
            assert "release" not in read_symptoms(site)
        assert site.finish()["result"] == "done"


@pytest.mark.parametrize("overlap", [False, True])
@pytest.mark.parametrize(("error_rate", "result"), [(0.0, "done"), (1.0, "rolled back")])
def test_a_check_that_a_database_restart_interrupts_begins_again(
    tmp_path, overlap, error_rate, result
):
    with visited_site(tmp_path, rate=2, overlap=overlap) as site:
        site.fleet.publish("t/web-postgresql/1")
        database = site.fleet.add_host(load=False)
        database.load("t/web-postgresql")
        site.wait(3)
        site.deploy()
        site.until(lambda: site.new_since)
        database.send_command("stop", name="web-postgresql", wait_s=0)
        site.error_rates = {site.old: 1.0, site.new: 1.0}
        site.wait(20)
        database.send_command("start", name="web-postgresql", wait_s=0)
        site.wait(5)
        site.error_rates = {site.new: error_rate}
        assert site.finish()["result"] == result


@pytest.mark.parametrize("overlap", [False, True])
def test_an_outage_that_hits_the_old_release_too_is_not_blamed_on_the_new(tmp_path, overlap):
    with visited_site(tmp_path, rate=12, hosts=3, overlap=overlap) as site:
        site.deploy()
        site.until(lambda: site.new_since)
        site.error_rates = {site.old: 0.5, site.new: 0.5}
        assert site.finish()["result"] == "done"
        site.wait(45)
        assert read_symptoms(site)["responses"] is Level.FAILED


def test_an_outage_of_a_quiet_site_is_reported_until_requests_succeed(tmp_path):
    with visited_site(tmp_path, rate=0.2, clients=1, age_s=120) as site:
        site.error_rates = {site.old: 1.0}
        site.until(lambda: site.alerts)
        assert site.failed <= 25
        site.error_rates = {}
        site.until(lambda: not read_symptoms(site), within_s=75)


def test_a_failed_release_does_not_hide_the_next_one(tmp_path):
    with visited_site(tmp_path, rate=4) as site:
        for error_rate in (1.0, 1.0, 0.2):
            site.error_rates = {site.new: error_rate}
            site.deploy()
            status = site.finish()
            # The errors of earlier attempts are not attributed to the old release.
            assert (status["result"], status["traffic"]["old_errors"]) == ("rolled back", 0)
            site.wait(2)


def test_hosts_that_publish_no_counts_take_part(tmp_path, monkeypatch):
    # h1 never starts monitoring its traffic, so it publishes no request counts.
    open_watch = LocalMember._open_watch
    monkeypatch.setattr(
        LocalMember,
        "_open_watch",
        lambda member, *args: member.host.sys.hostname == "h1" or open_watch(member, *args),
    )
    with visited_site(tmp_path, rate=12, hosts=2) as site:
        site.error_rates = {site.new: 0.5}
        site.deploy()
        assert site.finish()["result"] == "rolled back"


def test_a_broken_route_to_the_database_is_not_blamed_on_the_release(tmp_path):
    with visited_site(tmp_path, rate=20, hosts=2, age_s=30) as site:
        site.fleet.publish("t/web-postgresql/1")
        site.fleet.hosts[0].load("t/web-postgresql")
        site.wait(3)
        site.deploy()
        site.finish()
        site.has_route, site.error_rates = False, {site.new: 0.5}
        site.wait(40)
        assert "release" not in read_symptoms(site)


def test_loss_of_an_unused_database_does_not_prevent_a_rollback(tmp_path):
    with visited_site(tmp_path, rate=20, age_s=1) as site:
        site.fleet.publish("t/web-redis/1")
        database = site.fleet.add_host(load=False)
        database.load("t/web-redis")
        site.wait(3)
        database.power_off()
        site.wait(60)
        site.error_rates = {site.new: 0.3}
        site.deploy()
        assert site.finish()["result"] == "rolled back"


def test_without_a_baseline_the_other_hosts_expose_a_bad_release(tmp_path):
    with visited_site(tmp_path, rate=0, hosts=2, clients=1, age_s=1) as site:
        site.deploy()
        site.rate, site.error_rates = 2, {site.new: 1.0}
        assert site.finish()["result"] == "rolled back"
        assert not site.alerts


@pytest.mark.parametrize(
    ("rate", "hosts", "overlap"), [(0.3, 1, True), (0.3, 3, True), (1, 1, False), (0.5, 3, False)]
)
def test_errors_before_the_update_do_not_hide_those_of_the_update(tmp_path, rate, hosts, overlap):
    with visited_site(
        tmp_path, rate=rate, hosts=hosts, overlap=overlap, clients=1, age_s=1
    ) as site:
        site.error_rates = {site.old: 0.6}
        site.wait(60)
        site.error_rates = {site.new: 1.0}
        site.wait(5)
        site.send_command("deploy start", release=site.new)
        assert site.finish()["result"] == "rolled back"


@pytest.mark.parametrize("overlap", [False, True])
@pytest.mark.parametrize(("old_rate", "new_rate"), [(1.0, 0.0), (1.0, 0.5), (0.6, 0.6)])
def test_a_hotfix_succeeds_during_an_outage(tmp_path, overlap, old_rate, new_rate):
    with visited_site(tmp_path, rate=1, overlap=overlap, clients=1) as site:
        site.error_rates = {site.old: old_rate, site.new: new_rate}
        site.wait(60)
        site.send_command("deploy start", release=site.new)
        assert site.finish()["result"] == "done"
