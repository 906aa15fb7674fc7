"""A renamed service takes its former port host by host, and gives it back if the change fails."""

import pytest

from supervisor.base import clock
from supervisor.model.lifecycle.job_outcome import JobOutcome
from supervisor.model.template_rendering.rendering import get_proxy_routes
from supervisor.service.jobs.job import read_history
from tests.support.sim.fleet.data_worker import get_data_dir, list_data
from tests.support.sim.fleet.fleet_files import apply, plan
from tests.support.sim.fleet.service import PACKAGE
from tests.support.sim.fleet.sites import serving_sites
from tests.support.sim.fleet.tiers import build_file, declare, fleet, serves
from tests.support.supervisor.simulated_programs import Program, fails

__all__ = ["fleet"]  # Fixtures.

pytestmark = pytest.mark.simulation
MIGRATES = {"hooks/release": "#!/bin/sh\nsleep 25\n"}
JOB = {
    "service.toml": f"{PACKAGE['service.toml']}[process.digest]\ncron = '* * * * *'\n",
    "hooks/process-digest": "#!/bin/sh\nsleep 20\n",
}
WORKER = {
    "service.toml": f"{PACKAGE['service.toml']}[process.worker]\n",
    "hooks/process-worker": "#!/bin/sh\nsleep 100000\n",
}


def rename(name="site", config=None, *others, ident="t/web"):
    return build_file(declare(name, config, ident=ident), *others)


def watch(fleet, condition):
    """Return a list that gets the times at which a condition is false."""
    times = []

    def check():
        if not condition():
            times.append(fleet.now)
        fleet.world.after(0.25, check)

    check()
    return times


def watch_outages(fleet):
    """Also fail the test if two names use the port of one host."""

    def require_free_port(process):
        running = [item for item in fleet.processes if item.ended_at is None]
        names = {item.service for item in running if item.host == process.host}
        if len(names - {"db"}) > 1:
            fleet.fail(AssertionError(f"{names} run on {process.host}"))

    fleet.on_start.append(require_free_port)
    names = ("web", "site", "app")
    return watch(fleet, lambda: any(host.serves(name) for host in fleet.hosts for name in names))


def list_loaded(fleet):
    return {name for host in fleet.hosts for name in host.internals.services}


def render_site(name, config=None, *others, ident="t/web"):
    site = declare(name, config, ident=ident, settings='domains = ["shop.example.org"]')
    return '[fleet]\ncertificates = "none"\n' + build_file(site, *others)


def list_running(fleet):
    return {name for host in fleet.hosts for name in host.holder.running()} - {"web-server"}


def watch_domain(fleet):
    def has_server(host):
        internals = host.internals
        (route,) = get_proxy_routes(internals, internals.census)
        return bool(internals.census.serving_members(route.group))

    return watch(fleet, lambda: all(map(has_server, fleet.hosts)))


def crash_on(fleet, host, name):
    def crash(process):
        if (process.host, process.service) == (host.name, name):
            fleet.world.after(0.1, lambda: host.process(name) and host.exit(name, code=1))

    fleet.on_start.append(crash)
    return crash


def test_one_host_switches_at_a_time(fleet):
    apply(fleet, rename("web"))
    outages = watch_outages(fleet)
    apply(fleet, rename(), "--yes")
    assert (outages, serves(fleet, "site"), list_loaded(fleet)) == ([], True, {"site"})


@pytest.mark.parametrize("hook", [Program(after_s=25), fails(1)])
def test_the_former_service_serves_during_the_release_hook(fleet, hook):
    apply(fleet, rename("web"))
    release = fleet.publish("t/web/2", MIGRATES, channel="unstable")
    for host in fleet.hosts:
        host.holder.override_hook("site", "release", hook)
    gaps = watch(
        fleet, lambda: all(host.serves("web") or host.serves("site") for host in fleet.hosts)
    )
    apply(fleet, rename(ident=release), "--yes", code=11 if hook.code else 0)
    assert len(gaps) <= (0 if hook.code else 8)
    assert list_loaded(fleet) == {"web" if hook.code else "site"}


@pytest.mark.parametrize("broken", [0, pytest.param(1, marks=pytest.mark.long)])
def test_the_former_service_returns_if_any_host_fails_and_a_retry_succeeds(fleet, broken):
    apply(fleet, rename("web"))
    outages, crash = watch_outages(fleet), crash_on(fleet, fleet.hosts[broken], "site")
    apply(fleet, rename(), "--yes", code=11)
    assert (serves(fleet, "web"), list_loaded(fleet)) == (True, {"web"})
    apply(fleet, rename(), code=11)
    fleet.on_start.remove(crash)
    apply(fleet, rename(), "--yes", "--retry")
    assert (outages, serves(fleet, "site"), list_loaded(fleet)) == ([], True, {"site"})


@pytest.mark.long
@pytest.mark.parametrize("name", ["web", "site", "app"])
def test_a_failed_rename_can_be_reverted_corrected_or_renamed_again(fleet, name):
    apply(fleet, rename("web"))
    outages = watch_outages(fleet)
    apply(fleet, rename(config="crash = true"), "--yes", code=11)
    apply(fleet, rename(name), "--yes")
    assert (outages, serves(fleet, name), list_loaded(fleet)) == ([], True, {name})


@pytest.mark.long
def test_a_rename_is_undone_if_its_client_fails_and_no_old_migration_runs_again(fleet):
    fleet.publish("t/web/2", MIGRATES)
    client = declare("db", settings='binds = ["db:web.default"]')
    apply(fleet, rename("web", None, client))
    outages = watch_outages(fleet)
    for host in fleet.hosts:
        host.holder.override_hook("web", "release", fails(1))
    client = declare("db", "crash = true", settings='binds = ["db:site.default"]')
    apply(fleet, rename("site", None, client), "--yes", code=11)
    assert (outages, serves(fleet, "web"), list_loaded(fleet)) == ([], True, {"web", "db"})
    assert serves(fleet, "db")


@pytest.mark.long
@pytest.mark.parametrize("name", ["app", "zone"])
def test_requests_go_to_whichever_name_serves(fleet, name):
    with serving_sites(fleet):
        apply(fleet, render_site("web"), "--yes")
        outages = watch_domain(fleet)
        release = fleet.publish("t/web/2", MIGRATES, channel="unstable")
        apply(fleet, render_site(name, ident=release), "--yes")
    assert outages == []


@pytest.mark.long
@pytest.mark.parametrize("config", ["", "port = 8081", "crash = true"])
@pytest.mark.parametrize("second", [5, 25, 52])
def test_each_run_of_a_job_happens_once_and_finishes(fleet, config, second):
    release = fleet.publish("t/web/2", JOB | MIGRATES)
    apply(fleet, rename("web", ident=release))
    names = ("web.digest", "site.digest")

    def list_starts():
        return sorted(at for host in fleet.hosts for name in names for at in host.start_times(name))

    count = len(list_starts())
    fleet.until("the job starts", lambda: len(list_starts()) > count)
    fleet.wait(second)
    began_at, count = fleet.now - second, len(list_starts())
    apply(fleet, rename(config=config, ident=release), "--yes", code=11 * ("crash" in config))
    fleet.wait(began_at + 5 * 60 + 30 - fleet.now)
    assert len(list_starts()) - count == 5
    histories = (
        read_history(host.settings.jobs_dir, name) for host in fleet.hosts for name in names
    )
    assert {run.outcome for history in histories for run in history.runs} == {JobOutcome.OK}


@pytest.mark.parametrize("second", [40, 46, 55])
def test_a_run_that_is_due_while_the_data_moves_is_made_up(fleet, second):
    def render(name, settings=""):
        return '[hosts]\nh1 = ["app"]\n' + declare(name, None, ident="t/web", settings=settings)

    host, names = fleet.hosts[0], ("web.digest", "site.digest")
    fleet.publish("t/web/2", JOB)
    apply(fleet, render("web"), "--yes")
    (get_data_dir(host, "web") / "1").touch()
    fleet.wait(120 - clock.wall() % 60 + second)
    ends_at, count = fleet.now - second + 3 * 60 + 30, len(host.start_times("web.digest"))
    apply(fleet, render("site", 'data-from = "web"'), "--yes")
    fleet.wait(ends_at - fleet.now)
    assert sum(len(host.start_times(name)) for name in names) - count == 3


def test_the_data_returns_with_the_former_name_and_an_unchanged_release_migrates_nothing(fleet):
    def render(name, settings="", config=None):
        return '[hosts]\nh1 = ["app"]\n' + declare(name, config, ident="t/web", settings=settings)

    fleet.publish("t/web/2", MIGRATES)
    host, takes_data = fleet.hosts[0], 'data-from = "web"'
    apply(fleet, render("web"), "--yes")
    (get_data_dir(host, "web") / "1").touch()
    fleet.wait(30)
    apply(fleet, render("site", takes_data, "crash = true"), "--yes", code=11)
    assert (host.serves("web"), list_data(host, "web")) == (True, {"1"})
    (get_data_dir(host, "web") / "2").touch()
    apply(fleet, render("site", takes_data), "--yes")
    assert (host.serves("site"), list_data(host, "site")) == (True, {"1", "2"})
    assert (len(host.start_times("web", "release")), host.start_times("site", "release")) == (1, [])


@pytest.mark.parametrize("package", ["web", pytest.param("store", marks=pytest.mark.long)])
def test_only_the_former_workers_run_after_a_failed_rename_on_another_port(fleet, package):
    for name in {"web", package}:
        fleet.publish(f"t/{name}/2", WORKER)
    with serving_sites(fleet):
        apply(fleet, render_site("web"), "--yes")
        outages = watch_domain(fleet)
        broken = render_site("site", "crash = true", ident=f"t/{package}")
        apply(fleet, broken, "--yes", code=11)
        assert list_running(fleet) == {"web", "web.worker"}
        assert [len(host.start_times("web")) for host in fleet.hosts] == [1, 1]
        corrected = render_site("site", ident=f"t/{package}")
        assert plan(fleet, corrected)["stop web"]["hosts"] == ["h1", "h2"]
        apply(fleet, corrected, "--yes")
        fleet.wait(5)
    assert (outages, list_running(fleet)) == ([], {"site", "site.worker"})


@pytest.mark.long
@pytest.mark.parametrize("name", ["app", "zone"])
def test_a_rename_on_another_port_is_undone_if_one_host_fails(fleet, name):
    with serving_sites(fleet):
        apply(fleet, render_site("web"), "--yes")
        outages = watch_domain(fleet)
        crash_on(fleet, fleet.hosts[1], name)
        apply(fleet, render_site(name), "--yes", code=11)
    assert (outages, serves(fleet, "web"), list_running(fleet)) == ([], True, {"web"})


@pytest.mark.long
def test_the_new_name_on_another_port_serves_until_its_clients_have_returned(fleet):
    def render(name, port, cache_config=None):
        client = declare("db", settings=f'binds = ["db:{name}.default"]')
        last = declare("cache", cache_config, settings='binds = ["db:db.default"]')
        return rename(name, f"port = {port}", client, last)

    def has_server(host):
        binds = host.internals.services["db"].spec.binds
        return host.serves(binds[0].group.partition(".")[0])

    apply(fleet, render("web", 8080))
    outages = watch(fleet, lambda: all(map(has_server, fleet.hosts)))
    apply(fleet, render("site", 8081, "crash = true"), "--yes", code=11)
    assert (outages, list_running(fleet)) == ([], {"web", "db", "cache"})


def test_the_plan_stops_what_a_failed_change_has_kept_unless_the_file_has_it_again(fleet):
    apply(fleet, rename("web"))
    apply(fleet, rename(config="crash = true"), "--yes", code=11)
    assert "stop web" in plan(fleet, rename())
    assert "stop web" not in plan(fleet, rename("web"))
    assert "stop web" not in plan(fleet, rename("site", "crash = true", declare("db")))
