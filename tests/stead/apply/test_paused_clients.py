"""A service's clients finish their work before a restore or a move stops it, and then return."""

import pytest

from steadlib.errors import UnavailableError
from supervisor.model.lifecycle.job_outcome import JobOutcome
from tests.support.sim.fleet import fleet_files, working_clients
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.data_worker import get_data_dir, list_data
from tests.support.sim.fleet.fleet_files import apply
from tests.support.sim.fleet.service import DEFAULTS
from tests.support.sim.fleet.working_clients import (
    PERIOD_S,
    SERVICES,
    WEB,
    list_outcomes,
    list_running,
    render,
    start_job,
)

pytestmark = pytest.mark.simulation
fleet, environ, client = fleet_files.fleet, fleet_files.environ, working_clients.client
RESTORE = ("fleet", "restore", "--service=db", "--yes")
MOVED = {"h1": ["web", "db"], "h2": []}


def restore(fleet, *options, code=0):
    result = fleet.hosts[0].stead(*RESTORE, *options)
    assert result.returncode == code, result.stderr


def move(fleet, *, code=0):
    apply(fleet, render(MOVED), "--yes", code=code)


def rename(fleet):
    web = SERVICES["web"] | {"binds": ["db:store.default"]}
    store = SERVICES["db"] | {"data-from": "db"}
    apply(fleet, render(services={"web": web, "store": store}), "--yes")


def watch_cut_work(fleet, client):
    """Return a set that gets each process of web that runs while no database does."""
    names = set()

    def check():
        if not any(host.process(name) for host in fleet.hosts for name in ("db", "store")):
            names.update(
                name for name in list_running(client) if name.startswith(("web", "report"))
            )
        fleet.world.after(0.1, check)

    check()
    return names


def assert_working(fleet, client):
    assert client.serves("web")
    fleet.until("the worker runs", lambda: "web.worker" in list_running(client))
    count = len(client.start_times("web.digest"))
    fleet.wait(PERIOD_S + 10)
    assert len(client.start_times("web.digest")) > count


@pytest.mark.parametrize("change", [restore, move, pytest.param(rename, marks=pytest.mark.long)])
def test_the_clients_finish_their_work_before_the_server_stops(fleet, client, change):
    start_job(fleet, client, 100)
    server, cut_work = fleet.hosts[1].process("db"), watch_cut_work(fleet, client)

    change(fleet)

    assert server.ended_at is not None
    assert cut_work == set()
    assert set(list_outcomes(client)) <= {JobOutcome.OK, JobOutcome.BEGUN}
    assert_working(fleet, client)


@pytest.mark.parametrize("change", [restore, pytest.param(move, marks=pytest.mark.long)])
def test_a_job_that_hangs_fails_the_change_before_anything_stops(fleet, client, change):
    start_job(fleet, client, None)
    processes = client.process("web"), fleet.hosts[1].process("db")

    change(fleet, code=UnavailableError.exit_code)

    assert [process.ended_at for process in processes] == [None, None]
    assert {"web.worker", "web.digest"} <= list_running(client)
    run(client, "svc", "stop-job", "web")
    fleet.wait(90)
    change(fleet)
    assert_working(fleet, client)


@pytest.mark.long
def test_a_host_that_has_two_servers_can_be_replaced_together_with_a_new_release(fleet, client):
    fleet.publish("t/cache/1", {"default.toml": DEFAULTS.replace("8080", "6379")})
    fleet.publish("t/web/3", WEB | {"BINDS_OPTIONAL": "db=port\ncache=port\n"})
    web = SERVICES["web"] | {"ident": "t/web/3", "binds": ["db:db.default", "cache:cache.default"]}
    services = SERVICES | {"web": web, "cache": {"ident": "t/cache", "roles": ["db"]}}
    apply(fleet, render(services=services), "--yes")
    (get_data_dir(fleet.hosts[1], "cache") / "1").touch()
    fleet.wait(30)
    fleet.publish("t/web/4", WEB | {"BINDS_OPTIONAL": "db=port\ncache=port\n"})
    cut_work = watch_cut_work(fleet, client)

    apply(fleet, render(MOVED, services | {"web": web | {"ident": "t/web/4"}}), "--yes")

    assert (cut_work, list_data(client, "db"), list_data(client, "cache")) == (set(), {"1"}, {"1"})
    assert_working(fleet, client)


def test_a_job_without_data_waits_for_the_restore_and_runs_afterwards(fleet, client):
    fleet.publish("t/report/1", {"hooks/run": "#!/bin/sh\nsleep 50\n"})
    report = SERVICES["web"] | {"ident": "t/report", "disposable-data": True}
    report["cron"] = "* * * * *"
    apply(fleet, render(services=SERVICES | {"report": report}), "--yes")
    fleet.until("the job starts", lambda: "report" in list_running(client))
    cut_work = watch_cut_work(fleet, client)

    restore(fleet)

    assert cut_work == set()
    fleet.until("the job starts again", lambda: "report" in list_running(client))


def test_a_restore_without_a_wait_ignores_running_work(fleet, client):
    start_job(fleet, client, None)
    (get_data_dir(fleet.hosts[1], "db") / "2").touch()

    restore(fleet, "--wait=0")

    assert list_data(fleet.hosts[1], "db") == {"1"}


def test_the_clients_return_if_the_restore_is_interrupted(fleet, client):
    server = fleet.hosts[1]
    (get_data_dir(server, "db") / "2").touch()
    fleet.on_stop.append(lambda _: fleet.world.after(0, server.kill_supervisor))

    assert client.stead(*RESTORE).returncode != 0

    fleet.on_stop.pop()
    fleet.wait(60)
    assert list_data(server, "db") == {"1", "2"}
    assert_working(fleet, client)


def test_a_client_whose_host_does_not_respond_fails_the_restore(fleet, client, monkeypatch):
    """A host with an older version of Stead ignores the request."""
    monkeypatch.setattr(
        "supervisor.fleet.data.client_pause.PausedClient._read_requests", lambda *_: {}
    )
    server = fleet.hosts[1].process("db")

    restore(fleet, code=UnavailableError.exit_code)

    assert server.ended_at is None
    restore(fleet, "--wait=0")


def reconfigure_server(fleet, *, code=0):
    apply(
        fleet,
        render() + '[config."db.default"]\nword = "second"\n',
        "--yes",
        "--wait=400",
        code=code,
    )


def test_jobs_and_tasks_finish_before_a_new_setting_restarts_their_server(fleet, client):
    start_job(fleet, client, 100)
    running_at_stop = []

    def note_stop(process):
        if process.service == "db":
            running_at_stop.append(list_running(client))

    fleet.on_stop.append(note_stop)

    reconfigure_server(fleet)

    assert running_at_stop == [{"web"}]  # The main process keeps serving.
    assert set(list_outcomes(client)) <= {JobOutcome.OK, JobOutcome.BEGUN}
    assert_working(fleet, client)


def test_a_job_that_hangs_delays_the_restart_of_its_server(fleet, client):
    start_job(fleet, client, None)
    server = fleet.hosts[1].process("db")

    reconfigure_server(fleet, code=UnavailableError.exit_code)

    assert server.ended_at is None
    assert {"web", "web.worker", "web.digest"} <= list_running(client)
    run(client, "svc", "stop-job", "web")
    fleet.until("the server restarts", lambda: server.ended_at is not None, within_s=200)
    reconfigure_server(fleet)
    assert_working(fleet, client)


def test_a_host_that_ignores_the_pause_does_not_prevent_a_restart(fleet, client, monkeypatch):
    monkeypatch.setattr(
        "supervisor.fleet.data.client_pause.PausedClient._read_requests", lambda *_: {}
    )
    reconfigure_server(fleet)


def test_a_server_can_be_renamed_together_with_a_new_job_that_binds_it(fleet, client):
    fleet.publish("t/report/1", {"hooks/run": "#!/bin/sh\ntrue\n"})
    web = SERVICES["web"] | {"binds": ["db:store.default"]}
    report = web | {"ident": "t/report", "disposable-data": True, "cron": "* * * * *"}
    store = SERVICES["db"] | {"data-from": "db"}

    apply(fleet, render(services={"web": web, "store": store, "report": report}), "--yes")

    assert list_data(fleet.hosts[1], "store") == {"1"}
    fleet.until("the job starts", lambda: client.start_times("report"))


def test_a_client_that_is_renamed_with_its_server_finishes_its_work(fleet, client):
    start_job(fleet, client, 100)
    cut_work = watch_cut_work(fleet, client)
    site = SERVICES["web"] | {"binds": ["db:store.default"]}
    store = SERVICES["db"] | {"data-from": "db"}

    apply(fleet, render(services={"site": site, "store": store}), "--yes")

    assert cut_work == set()
    assert client.serves("site")


def test_workers_and_jobs_pause_while_the_host_of_their_server_reboots(fleet, client):
    server = fleet.hosts[1]
    server.send_command("reserve turns", wait_s=120)
    assert "web.worker" not in list_running(client)
    fleet.until("no job runs", lambda: list_running(client) == {"web"})
    cut_work = watch_cut_work(fleet, client)

    server.power_off()
    fleet.wait(PERIOD_S + 30)
    server.power_on()
    fleet.until("the server is back", lambda: server.serves("db"))

    assert cut_work <= {"web"}
    assert_working(fleet, client)
