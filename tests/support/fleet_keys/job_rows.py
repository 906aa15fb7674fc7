"""The keys of jobs and workers."""

from unittest.mock import ANY

from supervisor.base import clock
from tests.support.fleet_keys.row import AN_AMOUNT, Row
from tests.support.fleet_keys.simulated_stage import command, package, reload
from tests.support.sim.fleet.service import PACKAGE
from tests.support.supervisor.simulated_programs import Program, fails

PROCESSES = {
    "service.toml": f"{PACKAGE['service.toml']}[process.mail]\n[process.digest]\nevery = '20s'\n",
    "hooks/process-digest": "#!/bin/sh\ntrue\n",
    "hooks/process-mail": "#!/bin/sh\nsleep 999999\n",
}
JOB = {"hooks/run": "#!/bin/sh\ntrue\n", "service.toml": "", "EXPORTS": ""}
EVERY_MINUTE = 'service.web.cron = "* * * * *"\n'


def list_runs(stage, seconds, name="web"):
    """Wait, and return the times at which each host has started a job meanwhile."""
    earlier = [len(host.start_times(name)) for host in stage.hosts]
    stage.fleet.wait(seconds)
    pairs = zip(stage.hosts, earlier, strict=True)
    return {host.name: host.start_times(name)[count:] for host, count in pairs}


def count_workers(stage):
    return [sum("mail" in name for name in host.holder.running()) for host in stage.hosts]


def list_job_hosts(stage):
    return [name for name, times in list_runs(stage, 65, "web.digest").items() if times]


def break_workers(stage):
    for host in stage.hosts:
        for name in [name for name in host.holder.running() if "mail" in name]:
            host.stub_hook(name.partition("._")[0], "run", fails(1))
            host.exit(name, code=1)


def time_schedule(stage):
    """Let the program exit at once, and return the seconds between its last two starts.

    Return None if it is not started as a job, in which case it runs all the time.
    """
    host = stage.hosts[0]
    host.stub_hook("web", "run", Program())
    times = list_runs(stage, 250)["h1"][-2:]
    host.holder.clear_override("web", "run")
    return round(times[1] - times[0]) if len(times) == 2 else None


def find_hour_of_run(stage):
    """Return the hour in UTC at which a job runs that is due at noon."""
    hours = []
    for hour in (3, 11, 12):
        stage.skip_to(hour * 3600 - 100)
        stage.fleet.wait(90)  # A run that the jump has passed over is made up now.
        if list_runs(stage, 70)["h1"]:
            hours.append(hour)
    return hours


def run_long_job(stage):
    """Let one run take 90 s, and return the seconds from its start until the next run."""
    host = stage.hosts[0]
    host.stub_hook("web", "run", Program(after_s=90), Program())
    first, second, *_ = list_runs(stage, 250)["h1"]
    return round(second - first, -1)


def time_hanging_job(stage):
    host = stage.hosts[0]
    host.stub_hook("web", "run", Program(after_s=50), Program())
    stage.fleet.until("the job starts", host.holder.running)
    began_at = stage.fleet.now
    stage.fleet.until("the job ends", lambda: not host.holder.running())
    seconds = stage.fleet.now - began_at
    stage.fleet.wait(120)  # The next runs succeed.
    return round(seconds, -1)


def measure_delays(stage):
    """Return the lowest of three limits within which six runs begin after their minute."""
    host, delays = stage.hosts[0], []
    stage.fleet.wait(60)  # The next run may have its delay already.
    for _ in range(6):
        count = len(host.start_times("web"))
        stage.fleet.until("a run", lambda count=count: len(host.start_times("web")) > count)
        delays.append(clock.wall() % 60)
    return next(limit for limit in (1, 11, 60) if max(delays) <= limit)


ROWS = [
    Row(
        key="service.instances",
        prepare=package(PROCESSES),
        observe=count_workers,
        unset=[1],
        values=[({"mail": 3}, [3]), ({"mail": 0}, [0])],
        dangling=[{"nothing": 2}, {"digest": 2}],
        undo=[reload("--instances=mail=1"), break_workers],
    ),
    Row(
        key="service.run_on",
        hosts=2,
        file='service.web.jobs = "each-host"',
        prepare=package(PROCESSES),
        observe=lambda stage: (count_workers(stage), list_job_hosts(stage)),
        unset=([1, 1], ["h1", "h2"]),
        values=[
            ({"mail": ["h2"], "digest": ["h1"]}, ([0, 1], ["h1"])),
            ({"mail": ["h1"], "digest": ["h2"]}, ([1, 0], ["h2"])),
        ],
        dangling=[{"mail": ["h9"]}, {"mail": ["h1", "h9"]}, {"nothing": ["h1"]}],
        undo=[reload("--run-on=mail=h9"), reload("--run-on=digest=h9"), break_workers],
    ),
    Row(
        key="service.run_on",
        path=("service", "web", "run_on", "digest"),
        hosts=3,
        file='service.web.jobs = "once"',
        prepare=package(PROCESSES),
        observe=list_job_hosts,
        unset=[ANY],
        values=[(["h2"], ["h2"]), (["h3"], ["h3"])],
        dangling=[["h9"], []],
        undo=[command("svc", "stop", "web", host=1)],
    ),
    Row(
        key="service.jobs",
        hosts=2,
        prepare=package(PROCESSES),
        observe=lambda stage: len(list_job_hosts(stage)),
        unset=1,
        values=[("each-host", 2), ("once", 1)],
        dangling=["twice"],
        undo=[reload("--jobs=once")],
    ),
    Row(
        key="service.every",
        observe=time_schedule,
        unset=None,
        values=[("1m", 60), ("100s", 100)],
        dangling=["fortnight"],
        undo=[reload("--every=1h"), command("svc", "stop", "web")],
    ),
    Row(
        key="service.cron",
        observe=time_schedule,
        unset=None,
        values=[("* * * * *", 60), ("*/2 * * * *", 120)],
        dangling=["0 0 31 2 *", "@never"],
        undo=[reload("--cron=@yearly")],
    ),
    Row(
        key="service.time_zone",
        file='service.web.cron = "0 12 * * *"',
        prepare=package(JOB),
        observe=find_hour_of_run,
        unset=[12],
        values=[("Asia/Tokyo", [3]), ("Europe/Berlin", [11])],
        dangling=["Europe/Atlantis"],
        undo=[reload("--time-zone=UTC")],
    ),
    Row(
        key="service.overlap",
        file=EVERY_MINUTE,
        prepare=package(JOB),
        observe=run_long_job,
        unset=120,
        values=[("queue", 90), ("replace", 60)],
        dangling=["merge"],
        undo=[reload("--overlap=skip")],
    ),
    Row(
        key="service.jitter",
        file=EVERY_MINUTE,
        prepare=package(JOB),
        observe=measure_delays,
        unset=1,
        values=[("10s", 11), ("50s", 60)],
        dangling=["a while"],
        undo=[reload("--jitter=0s")],
    ),
    Row(
        key="service.run_timeout",
        file=EVERY_MINUTE,
        prepare=package(JOB),
        observe=time_hanging_job,
        unset=50,
        values=[(10, 10), (20, 20)],
        dangling=AN_AMOUNT,
        undo=[reload("--run-timeout=600")],
    ),
]
