"""The rollout options. Each observer publishes a release, and watches the processes follow it."""

from itertools import groupby, pairwise

from supervisor.cluster.rollout import traffic_gate, traffic_probes
from tests.support.fleet_keys.data_rows import receive_alerts
from tests.support.fleet_keys.lifecycle_rows import OVERLAPS
from tests.support.fleet_keys.row import A_FLAG, AN_AMOUNT, Row
from tests.support.fleet_keys.simulated_stage import DAY_S, package, reload
from tests.support.sim.fleet.patches import get_loop
from tests.support.sim.fleet.service import PACKAGE
from tests.support.supervisor.real_supervisor import READY

ROLLING = '[service.web]\nupdate_strategy = "rolling"\n'
NEVER_READY = {
    "service.toml": PACKAGE["service.toml"].replace(READY, "false").replace("= 60", "= 3600")
}
WEEK_S = 7 * DAY_S
SATURDAY_S = 2 * DAY_S  # Unix time begins on a Thursday.


def list_starts(stage, release):
    """Return the time at which each host first started a release, in order."""
    starts = {}
    for process in stage.fleet.processes:
        if process.config.get("release") == release:
            starts.setdefault(process.host, process.started_at)
    return list(starts.values())


def roll_out(stage, files=None, within_s=45):
    release = stage.publish(files)
    stage.fleet.wait(within_s)
    return release


def recover(stage):
    """Leave the group on a good release, whatever has become of the last rollout."""
    stage.hosts[0].stead("rollout", "abort", "web.default")
    stage.fleet.wait(30)
    stage.run(
        "rollout", "start", "web.default", f"--release={stage.publish()}", "--now", "--wait=300"
    )


def list_batch_sizes(stage):
    starts = list_starts(stage, roll_out(stage))
    batches = groupby(starts, key=lambda at: sum(at - other > 4 for other in starts))
    return [len(list(batch)) for _, batch in batches]


def time_turns(stage):
    starts = list_starts(stage, roll_out(stage, within_s=130))
    return [int(later - earlier) // 10 * 10 for earlier, later in pairwise(starts)]


def time_hanging_update(stage):
    """Return the minutes for which a release that never becomes ready is left running."""
    release = stage.publish(NEVER_READY)
    stage.fleet.until("it starts", lambda: list_starts(stage, release))
    (process,) = stage.list_running()
    stage.fleet.until("it is given up", lambda: process.ended_at)
    stage.fleet.wait(30)
    return round((process.ended_at - process.started_at) / 60)


def time_halt_alert(stage):
    """Return the minutes after which a rollout that waits for a host is reported, up to three."""
    stage.hosts[1].power_off()
    began_at = stage.fleet.now
    stage.alerts.clear()
    roll_out(stage, within_s=200)
    times = [alert.at for alert in stage.alerts if b"halted" in alert.content]
    stage.hosts[1].power_on()
    stage.fleet.wait(40)
    return int(times[0] - began_at) // 60 if times else None


def count_tolerated_failures(stage):
    """Return on how many hosts a release may crash, and still stay on another one."""
    if not survives_crashes(stage, 1):
        return 0
    return 2 if survives_crashes(stage, 2) else 1


def survives_crashes(stage, host_count):
    release, updated = stage.publish(), []
    hosts = {host.name: host for host in stage.hosts}

    def crash_after_the_first_host(process):
        if process.config["release"] == release:
            if process.host not in updated:
                updated.append(process.host)
            if process.host in updated[1 : 1 + host_count]:
                stage.fleet.world.after(0.1, hosts[process.host].holder.exit, "web", 1)

    stage.fleet.on_start[:] = [crash_after_the_first_host]
    stage.fleet.wait(90)
    has_stayed = hosts[updated[0]].serves(release=release)
    stage.fleet.on_start.clear()
    recover(stage)
    return has_stayed


def list_update_days(stage):
    """Return the days of a weekend on which a release starts. It is Monday afterwards."""
    days = []
    for number, day in enumerate(("sat", "sun", "mon")):
        stage.skip_to(SATURDAY_S + number * DAY_S + 10 * 3600, WEEK_S)
        stage.fleet.wait(5)
        if list_starts(stage, roll_out(stage, within_s=80)):
            days.append(day)
    return days


def time_wait_for_lost_host(stage):
    """Return the minutes for which a release waits for a host that is off, up to three."""
    stage.hosts[-1].power_off()
    began_at, release = stage.fleet.now, roll_out(stage, within_s=200)
    starts = list_starts(stage, release)
    stage.hosts[-1].power_on()
    stage.fleet.wait(60)
    return int(starts[0] - began_at) // 60 if starts else None


def starts_unasked(stage):
    has_started = bool(list_starts(stage, roll_out(stage)))
    recover(stage)
    return has_started


def provide_alarms(stage):
    stage.alarms, respond = {"slow": "OK", "errors": "OK"}, stage.fleet.aws.respond

    def describe_alarms(operation, request):
        if operation != "DescribeAlarms":
            return respond(operation, request)
        names = stage.alarms.keys() & request["AlarmNames"]
        alarms = [{"AlarmName": name, "StateValue": stage.alarms[name]} for name in sorted(names)]
        return {"MetricAlarms": alarms}

    stage.patch(stage.fleet.aws, "respond", describe_alarms)


def list_guarding_alarms(stage):
    """Return the alarms that delay a release for as long as they fire, and no longer."""
    names = []
    for name in list(stage.alarms):
        stage.alarms[name] = "ALARM"
        release = roll_out(stage)
        was_delayed, stage.alarms[name] = not list_starts(stage, release), "OK"
        stage.fleet.wait(60)
        if was_delayed and list_starts(stage, release):
            names.append(name)
    return names


def serve_pages(stage):
    """Let the home page fail in the releases that `stage.broken` lists."""
    stage.broken = set()

    async def find_page_error(*_, **__):
        release = get_loop().machine.process().config["release"]
        return "returns HTTP 500" if release in stage.broken else ""

    stage.patch(traffic_gate, "find_page_error", find_page_error)


def rejects_a_broken_page(stage):
    stage.broken.add(release := stage.publish())
    stage.fleet.wait(90)
    is_rejected = bool(list_starts(stage, release)) and release not in stage.read("release")
    roll_out(stage)
    return is_rejected


def serve_metrics(stage):
    """Serve two counters on port 8080. `stage.growing` has the one that grows in each release."""
    stage.growing = {}

    async def scrape(counter):
        process = get_loop().machine.process()
        if counter.port != 8080 or process is None:
            return None
        values = dict.fromkeys(("errors_total", "retries_total"), 0)
        if name := stage.growing.get(process.config["release"]):
            values[name] = round(100 * (stage.fleet.now - process.started_at))
        return "".join(f"{name} {value}\n" for name, value in values.items())

    stage.patch(traffic_probes, "scrape", scrape)


def list_guarding_counters(stage):
    names = []
    for name in ("errors_total", "retries_total"):
        stage.growing[release := stage.publish()] = name
        stage.fleet.wait(90)
        if list_starts(stage, release) and release not in stage.read("release"):
            names.append(name)
        roll_out(stage)
    return names


def option(key, *, file="", **fields):
    return Row(key=f"service.{key}", file=ROLLING + file, **fields)


ROWS = [
    option(
        "update.canary",
        hosts=3,
        file='update = { max_unavailable = 3, min_healthy_time = "5s" }',
        observe=list_batch_sizes,
        unset=[3],
        values=[(1, [1, 2]), (2, [2, 1])],
        dangling=AN_AMOUNT,
        undo=[reload("--canary=0")],
    ),
    option(
        "update.max_unavailable",
        hosts=3,
        file='update.min_healthy_time = "5s"',
        observe=list_batch_sizes,
        unset=[1, 1, 1],
        values=[(2, [2, 1]), ("100%", [3])],
        dangling=AN_AMOUNT,
        undo=[reload("--max-unavailable=1")],
    ),
    option(
        "update.min_healthy_time",
        hosts=2,
        observe=time_turns,
        unset=[10],
        values=[("20s", [20]), ("30s", [30])],
        dangling=AN_AMOUNT,
        undo=[reload("--min-healthy-time=1s")],
    ),
    option(
        "update.count_warm_up",
        hosts=2,
        file='warm_up = 20\nupdate.min_healthy_time = "20s"',
        prepare=package(OVERLAPS),
        observe=time_turns,
        unset=[40],
        values=[(True, [20]), (False, [40])],
        dangling=A_FLAG,
        undo=[reload("--no-count-warm-up")],
    ),
    option(
        "update.deadline",
        observe=time_hanging_update,
        unset=5,
        values=[("1m", 1), ("2m", 2)],
        dangling=AN_AMOUNT,
        undo=[reload("--deadline=3m")],
    ),
    option(
        "update.progress_deadline",
        hosts=2,
        file='update.deadline = "30s"\n[fleet]\nalerts = true',
        prepare=receive_alerts,
        observe=time_halt_alert,
        unset=None,
        values=[("1m", 1), ("2m", 2)],
        dangling=AN_AMOUNT,
        undo=[reload("--progress-deadline=10m")],
    ),
    option(
        "update.failure_budget",
        hosts=3,
        observe=count_tolerated_failures,
        unset=0,
        values=[(1, 1), (2, 2)],
        dangling=AN_AMOUNT,
        undo=[reload("--failure-budget=0")],
    ),
    option(
        "update.auto_rollback",
        hosts=2,
        observe=lambda stage: survives_crashes(stage, 1),
        unset=False,
        values=[(False, True), (True, False)],
        dangling=A_FLAG,
        undo=[reload("--auto-rollback")],
    ),
    option(
        "update.windows",
        observe=list_update_days,
        unset=["sat", "sun", "mon"],
        values=[
            (["mon-sat 06:00-18:00 UTC"], ["sat", "mon"]),
            (["mon-fri 06:00-18:00 UTC"], ["mon"]),
        ],
        dangling=[["mon-fri 06:00-18:00 Europe/Atlantis"], ["someday 06:00-18:00 UTC"]],
        undo=[reload("--window=")],
    ),
    option(
        "update.absent",
        hosts=3,
        file='update.deadline = "30s"',
        observe=time_wait_for_lost_host,
        unset=None,
        values=[("skip-after 1m up to 50%", 1), ("skip-after 2m up to 50%", 2)],
        dangling=["ignore"],
        undo=[reload("--absent=wait")],
    ),
    option(
        "update.approve",
        observe=starts_unasked,
        unset=True,
        values=[(True, False), (False, True)],
        dangling=A_FLAG,
        undo=[reload("--no-approve")],
    ),
    option(
        "update.alarms",
        prepare=provide_alarms,
        observe=list_guarding_alarms,
        unset=[],
        values=[(["slow"], ["slow"]), (["errors"], ["errors"])],
        dangling=[["nothing"]],
        undo=[reload("--alarm="), lambda stage: stage.alarms.pop("slow")],
    ),
    *(
        option(
            key,
            file='[config."web.default"]\nweb.domains = ["shop.example.org"]',
            prepare=serve_pages,
            observe=rejects_a_broken_page,
            unset=False,
            values=[("errors", True), ("off", False)],
            dangling=["vibes"],
            undo=[reload("--traffic-check=off")],
        )
        for key in ("traffic_check", "update.traffic_check")
    ),
    *(
        option(
            key,
            prepare=serve_metrics,
            observe=list_guarding_counters,
            unset=[],
            values=[
                ("errors_total@8080", ["errors_total"]),
                ("retries_total@8080", ["retries_total"]),
            ],
            # An unknown name is no mistake: a counter may have no sample until its first error.
            dangling=["errors_total@9999"],
            undo=[reload("--error-counter=")],
        )
        for key in ("error_counter", "update.error_counter")
    ),
]
