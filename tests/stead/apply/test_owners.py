"""Several owners, the fleet file and projects, share the hosts of a simulated ring."""

import pytest

from stead.apply import file_validation
from stead.cli.project.status_checks import ProjectHosts, list_checks
from stead.files.project_file import Project
from supervisor.fleet import converger
from supervisor.fleet.core.document import FORMAT
from supervisor.fleet.core.owner_lookup import choose_adviser
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.former_projects import get_projects_dir
from supervisor.fleet.messages import CheckFleetStatus, build_format_error
from supervisor.model.reverse_proxy import PROXY_GROUP, WEB_SERVER
from supervisor.model.site_access import NETWORKS_KEY, NO_PASSWORD_YET, PASSWORD_KEY
from supervisor.model.storage.project_paths import RECORD_FILE
from tests.support.sim.fleet import fleet_files
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.data_worker import get_data_dir
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.isolation import assuming_isolation
from tests.support.sim.fleet.owner_files import (
    BAD,
    GOOD,
    NEWER,
    apply,
    build_file,
    list_processes,
    list_running,
    read_rules,
    read_versions,
    refuse,
)
from tests.support.sim.fleet.owners import is_healthy, list_problems, owned_by, read_state
from tests.support.sim.fleet.service import CRASHES
from tests.support.sim.fleet.sites import serving_sites

pytestmark = [pytest.mark.simulation, pytest.mark.long]


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path) as fleet, serving_sites(fleet), assuming_isolation():
        fleet.publish(GOOD)
        fleet.publish(BAD, CRASHES)
        fleet.publish(NEWER)
        fleet.add_hosts(3)
        fleet.wait(5)
        yield fleet


def test_an_apply_replaces_only_the_part_of_its_owner(fleet):
    apply(fleet, FLEET_FILE, build_file("api"))
    apply(fleet, "shop", build_file("shop", hosts="h2 h3"))
    apply(fleet, "shop.staging", build_file("shop-staging", hosts="h2"))
    untouched = {name: list_processes(fleet, name) for name in ("shop", "shop-staging", WEB_SERVER)}

    apply(fleet, FLEET_FILE, build_file("admin", NEWER))

    assert list_running(fleet, "api") == []
    assert list_running(fleet, "admin") == ["h1", "h2"]
    assert list_running(fleet, WEB_SERVER) == ["h1", "h2", "h3"]
    assert {name: list_processes(fleet, name) for name in untouched} == untouched
    for owner, revision in {FLEET_FILE: 2, "shop": 1, "shop.staging": 1}.items():
        assert read_state(fleet.hosts[0], owner).revision == revision
        assert list_problems(fleet.hosts[0], owner) == []


@pytest.mark.parametrize("other", [FLEET_FILE, "blog"])
@pytest.mark.parametrize("obstacle", ["failed", "frozen"])
def test_a_failed_or_frozen_change_does_not_hold_up_another_owner(fleet, other, obstacle):
    apply(fleet, "shop", build_file("shop"))
    apply(fleet, other, build_file("blog"))
    if obstacle == "frozen":
        run(fleet.hosts[0], "rollout", "freeze", "blog.default")
    apply(fleet, other, build_file("blog", BAD), "--wait", "0")

    apply(fleet, "shop", build_file("shop", NEWER))

    fleet.wait(60)
    assert read_versions(fleet, "shop") == {NEWER}
    assert read_versions(fleet, "blog") == {GOOD}
    assert list_problems(fleet.hosts[0], "shop") == []
    assert not is_healthy(fleet.hosts[0], other)


def test_the_loss_of_a_host_concerns_only_the_owners_that_list_it(fleet):
    apply(fleet, FLEET_FILE, build_file("api", hosts="h1"))
    apply(fleet, "shop", build_file("shop", hosts="h2"))
    apply(fleet, "blog", build_file("blog", hosts="h2 h3"))
    fleet.hosts[2].power_off()
    fleet.wait(120)

    apply(fleet, "shop", build_file("shop", NEWER, hosts="h2"))

    assert list_problems(fleet.hosts[0], "shop") == []
    assert list_problems(fleet.hosts[0], FLEET_FILE) == []
    assert not is_healthy(fleet.hosts[0], "blog")


PORT = '[config."{}.default"]\nport = 9000'
CONFLICTS = {
    "name": build_file("shop", domain="other.example.org"),
    "domain": build_file("blog", domain="shop.example.org"),
    "port": build_file("blog", tables=PORT.format("blog")),
}


@pytest.mark.parametrize("resource", CONFLICTS)
@pytest.mark.parametrize("owner", [FLEET_FILE, "blog"])
@pytest.mark.parametrize("is_planned_earlier", [False, True])
def test_what_a_stopped_service_has_is_refused_with_its_owner(
    fleet, monkeypatch, resource, owner, is_planned_earlier
):
    text = build_file("shop", keys='desired_state = "down"', tables=PORT.format("shop"))
    apply(fleet, "shop.staging", text)
    if is_planned_earlier:  # Only the host that publishes the revision knows of the claim.
        monkeypatch.setattr(file_validation, "find_taken_claims", lambda *_: ())

    assert "the project shop (staging)" in refuse(fleet, owner, CONFLICTS[resource])


def test_an_operator_releases_the_domain_of_a_stopped_project(fleet):
    apply(fleet, "shop", build_file("shop"))
    apply(fleet, "shop", build_file("shop", keys='desired_state = "down"'))

    run(fleet.hosts[0], "config", "apply", "shop.default", "--unset", "web")
    fleet.wait(5)

    apply(fleet, "blog", CONFLICTS["domain"] + PORT.format("blog"))


def test_a_project_that_the_last_release_has_stopped_keeps_its_domain(fleet):
    for host in fleet.hosts:
        (directory := get_projects_dir(host.internals) / "shop").mkdir(parents=True)
        (directory / RECORD_FILE).write_text("{}")
    config = 'web.domains = ["shop.example.org"]'
    run(fleet.hosts[0], "config", "apply", "shop.default", "-", stdin=config)
    fleet.wait(5)

    refuse(fleet, "blog", CONFLICTS["domain"])


def test_the_fleet_file_cannot_configure_the_service_of_a_project(fleet):
    apply(fleet, "shop", build_file("shop"))
    text = build_file("api", tables='[config."shop.default"]\nword = "other"')
    assert "the project shop" in refuse(fleet, FLEET_FILE, text)


def test_owners_share_a_port_on_different_hosts_and_a_domain_with_different_paths(fleet):
    apply(fleet, "shop", build_file("shop", hosts="h1", tables=PORT.format("shop")))
    keys, tables = 'paths = ["/blog"]', PORT.format("blog")
    text = build_file("blog", hosts="h2", domain="shop.example.org", keys=keys, tables=tables)
    apply(fleet, "blog", text)
    assert is_healthy(fleet.hosts[0], "shop")


def test_a_name_that_both_sides_of_a_partition_declare_is_left_alone_until_one_yields(fleet):
    first, second, third = fleet.hosts
    fleet.isolate(third)
    fleet.wait(60)
    apply(fleet, "shop", build_file("web", hosts="h1 h2", domain=""))
    with owned_by("blog"):
        text = build_file("web", NEWER, hosts="h2", domain="")
        assert third.stead("apply", "-", "--yes", "--wait", "0", stdin=text).returncode == 0
    processes = list_processes(fleet, "web")
    fleet.heal()
    fleet.wait(90)
    assert not is_healthy(first, "shop")
    assert not is_healthy(first, "blog")
    assert second.serves()

    apply(fleet, "blog", build_file("blog", NEWER, hosts="h2", domain=""))
    apply(fleet, "shop", build_file("web", hosts="h1 h2", domain=""), "--retry")

    assert read_versions(fleet, "web") == {GOOD}
    assert len(processes) == 2
    assert is_healthy(first, "shop")


def test_the_proxy_runs_while_any_owner_has_a_site_and_changes_hands_without_a_restart(fleet):
    apply(fleet, "shop", build_file("shop", hosts="h1"))
    (proxy,) = list_processes(fleet, WEB_SERVER)
    apply(fleet, FLEET_FILE, build_file("api", hosts="h1"))
    apply(fleet, "blog", build_file("blog", hosts="h1"))
    apply(fleet, FLEET_FILE, build_file("api", hosts="h1", domain=""))
    apply(fleet, "shop", build_file("shop", hosts="h1", domain=""))
    fleet.wait(30)
    assert list_processes(fleet, WEB_SERVER) == [proxy]
    assert proxy.ended_at is None
    assert is_healthy(fleet.hosts[0], "blog")

    apply(fleet, "blog", build_file("blog", hosts="h1", domain=""))
    fleet.until("the proxy has stopped", lambda: not list_running(fleet, WEB_SERVER))


def test_a_restriction_precedes_the_site_and_outlasts_a_failed_change_that_removes_it(fleet):
    rules_at_start = []
    apply(fleet, FLEET_FILE, build_file("api"))
    fleet.on_start.append(
        lambda item: item.service == "shop" and rules_at_start.append(read_rules(fleet, "shop"))
    )
    apply(fleet, "shop", build_file("shop", keys='password = true\nallow-from = ["10.0.0.0/8"]'))
    closed = {PASSWORD_KEY: NO_PASSWORD_YET, NETWORKS_KEY: ["10.0.0.0/8"]}
    assert rules_at_start[0] == closed
    assert is_healthy(fleet.hosts[0], FLEET_FILE)

    apply(fleet, "shop", build_file("shop", BAD, keys="password = false"), code=11)
    table = f'[config."{PROXY_GROUP}"]\nwait-s = 5'
    apply(fleet, FLEET_FILE, build_file("api", domain="", keys="", tables=table + PROXY_SERVICE))
    assert read_rules(fleet, "shop") == closed

    apply(fleet, "shop", build_file("shop", NEWER, keys="password = false"))
    assert not any(read_rules(fleet, "shop").values())


PROXY_SERVICE = f'\n[service.{WEB_SERVER}]\nident = "stead/{WEB_SERVER}"\nroles = ["web"]'


def test_the_fleet_file_takes_over_the_proxy_with_settings_that_need_no_restart(fleet):
    apply(fleet, "shop", build_file("shop", hosts="h1"))
    (proxy,) = list_processes(fleet, WEB_SERVER)

    tables = f"{PROXY_SERVICE}\nshutdown_timeout = 41"
    apply(fleet, FLEET_FILE, build_file("api", hosts="h1 h2", tables=tables))

    assert proxy.ended_at is None
    assert fleet.hosts[0].internals.specs.get(WEB_SERVER).shutdown_timeout_s == 41
    assert is_healthy(fleet.hosts[0], FLEET_FILE)


def test_a_project_closes_a_site_during_a_change_of_the_proxy_and_its_rollback(fleet):
    apply(fleet, FLEET_FILE, build_file("api"))
    apply(fleet, "shop", build_file("shop"))
    run(fleet.hosts[0], "rollout", "freeze", "api.default")
    table = f'[config."{PROXY_GROUP}"]\nwait-s = 5'
    apply(fleet, FLEET_FILE, build_file("api", BAD, tables=table), "--wait", "0")
    fleet.wait(30)

    apply(fleet, "shop", build_file("shop", NEWER, keys="password = true"))
    assert "the fleet file" in refuse(fleet, "shop", build_file("shop", keys="password = false"))

    run(fleet.hosts[0], "rollout", "unfreeze", "api.default")
    for _ in range(90):
        assert read_rules(fleet, "shop") == {PASSWORD_KEY: NO_PASSWORD_YET}
        fleet.wait(1)
    apply(fleet, "shop", build_file("shop", BAD, keys="password = false"), code=11)
    assert read_rules(fleet, "shop") == {PASSWORD_KEY: NO_PASSWORD_YET}


@pytest.mark.parametrize("owner", [FLEET_FILE, "shop"])
def test_a_site_stays_closed_if_another_write_replaces_its_rules(fleet, owner):
    apply(fleet, owner, build_file("shop", keys='allow-from = ["10.0.0.0/8"]'))
    apply(fleet, "blog", build_file("blog"))
    fleet.hosts[0].send_command("config apply", group=PROXY_GROUP, body=b"a = 1", replace=True)
    fleet.wait(5)
    assert read_rules(fleet, "shop") == {NETWORKS_KEY: ["10.0.0.0/8"]}


def test_a_restricted_site_does_not_wait_for_the_unreachable_proxy_of_another_owner(fleet):
    apply(fleet, FLEET_FILE, build_file("api", hosts="h1 h3"))
    fleet.isolate(fleet.hosts[2])
    apply(fleet, "shop", build_file("shop", hosts="h1", keys="password = true"))
    assert read_rules(fleet, "shop") == {PASSWORD_KEY: NO_PASSWORD_YET}


def test_a_project_can_add_the_host_of_another_one_with_the_same_default_port(fleet):
    apply(fleet, "shop", build_file("shop", hosts="h1"))
    apply(fleet, "blog", build_file("blog", hosts="h2"))
    apply(fleet, "shop", build_file("shop", hosts="h1 h2"))
    assert list_running(fleet, "shop") == ["h1", "h2"]


def test_a_ring_snapshot_has_the_declaration_of_a_project(tmp_path):
    with simulated_fleet(tmp_path, snapshot=True) as fleet, assuming_isolation():
        fleet.publish(GOOD)
        lost = fleet.add_host()
        fleet.wait(5)
        apply(fleet, "shop.staging", build_file("shop", hosts="h1", domain=""))
        saved = read_state(lost, "shop.staging")
        fleet.wait(120)
        fleet.lose_host(lost)

        host = fleet.add_host()
        fleet.until("the ring is restored", lambda: read_state(host, "shop.staging").revision)

        assert read_state(host, "shop.staging").declaration == saved.declaration
        assert read_state(host, FLEET_FILE).revision == 0


def test_the_data_of_a_project_is_backed_up_on_its_host_and_guarded(fleet):
    host = fleet.hosts[0]
    apply(fleet, "shop", build_file("db", hosts="h1", domain=""))
    (get_data_dir(host, "db") / "1").touch()
    fleet.until("the data has a backup", lambda: fleet.data_worker.backups)
    fleet.wait(15)
    run(host, "svc", "stop", "db")
    for path in get_data_dir(host, "db").iterdir():
        path.unlink()

    host.stead("svc", "start", "db", "--wait=10")

    assert host.process("db") is None
    assert not is_healthy(host, "shop")
    assert [saved[-1].names for saved in fleet.data_worker.backups.values()] == [{"1"}]


def test_a_project_is_refused_while_one_of_its_hosts_reports_an_older_format(fleet, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(converger, "FORMAT", FORMAT - 1)
        old = fleet_files.add_host(fleet)
    with owned_by("shop"):
        text = build_file("shop", hosts="h1 h4")
        result = fleet_files.refuse(fleet, text, build_format_error(old.name).exit_code, "--yes")
    assert old.name in result.stderr
    apply(fleet, "shop", build_file("shop", hosts="h1"))


def test_advice_on_the_hosts_names_the_commands_of_a_services_owner(fleet):
    def advise(group):
        return choose_adviser(fleet.hosts[0].internals.records, group)("stead fleet status")

    apply(fleet, "shop.staging", build_file("shop-staging"))
    assert advise("shop-staging.default") == advise("") == "stead status --env staging"

    apply(fleet, FLEET_FILE, build_file("api"))
    assert advise("shop-staging.default") == "stead status --env staging"
    assert advise("api.default").endswith("stead fleet status")
    assert advise("") == advise("api.default")


def test_the_status_of_a_project_follows_the_verdict(fleet):
    project = Project(name="shop", domains=("shop.example.org",))
    hosts = ProjectHosts(logins={"h1": "h1", "h2": "h2"})

    def list_failures():
        reply = fleet.hosts[0].send_command(CheckFleetStatus.command_name(), owner="shop")
        checks = list_checks(CheckFleetStatus.read_reply(reply), project, hosts)
        return [(check.kind, check.command) for check in checks if check.result == "failed"]

    apply(fleet, "shop", build_file("shop"))
    assert list_failures() == []
    apply(fleet, "shop", build_file("shop", BAD), "--wait", "0")
    fleet.wait(300)
    assert read_versions(fleet, "shop") == {GOOD}
    assert list_failures() == []

    fleet.hosts[1].power_off()
    fleet.wait(120)
    assert list_failures() == [("host", "stead host remove h2")]


def test_a_renamed_site_that_is_still_retained_does_not_count_as_another_owners(fleet):
    apply(fleet, FLEET_FILE, build_file("api", hosts="h1"))
    apply(fleet, FLEET_FILE, build_file("admin", BAD, hosts="h1"), "--wait", "0")

    apply(fleet, FLEET_FILE, build_file("admin", NEWER, hosts="h1", domain=""))

    fleet.until("the proxy has stopped", lambda: not list_running(fleet, WEB_SERVER))
    assert list_running(fleet, "api") == []


def test_a_new_site_stays_closed_after_its_change_has_rolled_the_proxy_back(fleet):
    apply(fleet, FLEET_FILE, build_file("api", hosts="h1"))
    keys = "password = true"
    _, admin = build_file("admin", NEWER, keys=keys).split("[service.")

    text = build_file("api", BAD, hosts="h1", tables=f"[service.{admin}")
    apply(fleet, FLEET_FILE, text, code=11)

    fleet.until("the new site runs", lambda: list_running(fleet, "admin"))
    fleet.wait(30)
    assert read_rules(fleet, "admin") == {PASSWORD_KEY: NO_PASSWORD_YET}


@pytest.mark.parametrize("keys", ["password = true", 'allow-from = ["10.0.0.0/8"]', ""])
def test_a_proxy_that_knows_only_the_member_of_a_restricted_site_keeps_it_closed(
    fleet, monkeypatch, keys
):
    apply(fleet, "shop", build_file("shop", hosts="h1", keys=keys))
    fleet.wait(5)
    monkeypatch.setattr("supervisor.fleet.site_restrictions.iter_documents", lambda _: ())

    required = fleet.hosts[1].internals.site_restrictions.list_required()

    assert required == ((("shop", PASSWORD_KEY, NO_PASSWORD_YET),) if keys else ())
