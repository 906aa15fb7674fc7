"""A simulated fleet whose service web, with a worker and a job, binds the service db."""

import pytest

from hart.toml import dumps
from supervisor.base import clock
from supervisor.service.jobs.job import read_history
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.data_worker import get_data_dir
from tests.support.sim.fleet.fleet_files import apply, create_token
from tests.support.sim.fleet.service import DEFAULTS, PACKAGE
from tests.support.supervisor.simulated_programs import HANGS, RUNS_FOREVER, Program

HOSTS = {"h1": ["web"], "h2": ["db"]}
PERIOD_S = 120
PROCESSES = "[process.worker]\n[process.digest]\ncron = '*/2 * * * *'\n"
WEB = {
    "service.toml": PACKAGE["service.toml"] + PROCESSES,
    "hooks/process-worker": "#!/bin/sh\ntrue\n",
    "hooks/process-digest": "#!/bin/sh\ntrue\n",
}
SERVICES = {
    "web": {"ident": "t/web", "roles": ["web"], "binds": ["db:db.default"]},
    "db": {"ident": "t/db", "roles": ["db"]},
}


def render(hosts=HOSTS, services=SERVICES, settings=None):
    header = {"name": "fleet", **(settings or {})}
    roles = {"web": {}, "db": {}}
    return dumps({"fleet": header, "role": roles, "hosts": hosts, "service": services})


@pytest.fixture
def client(fleet, environ):
    """Return the host of web. Its worker's first task outlasts the stop signal."""
    host = fleet.hosts[0]
    host.stub_hook("web.worker", "run", HANGS, RUNS_FOREVER)
    host.stub_hook("site.worker", "run", RUNS_FOREVER)
    fleet.publish("t/web/2", WEB)
    fleet.publish("t/db/2", {"default.toml": DEFAULTS.replace("8080", "5432")})
    create_token(fleet, environ)
    apply(fleet, render(), "--yes")
    (get_data_dir(fleet.hosts[1], "db") / "1").touch()
    fleet.wait(30)
    run(host, "fleet", "backup")
    return host


def start_job(fleet, host, duration_s):
    """Wait for the next run of the job, which takes this long, or forever if that is None."""
    host.stub_hook("web.digest", "run", Program(after_s=duration_s), Program())
    count = len(host.start_times("web.digest"))
    fleet.wait(PERIOD_S - clock.wall() % PERIOD_S)
    fleet.until("the job starts", lambda: len(host.start_times("web.digest")) > count)


def list_outcomes(host):
    return [run.outcome for run in read_history(host.settings.jobs_dir, "web.digest").runs]


def list_running(host):
    return set(host.holder.running())
