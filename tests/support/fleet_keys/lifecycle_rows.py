"""The keys that say how a service starts, is watched and stops."""

from itertools import pairwise

from supervisor.service.zero_downtime import overlap
from tests.support.fleet_keys.row import A_FLAG, AN_AMOUNT, Edit, Row
from tests.support.fleet_keys.simulated_stage import command, package, reload
from tests.support.sim.fleet.leaders import ROLE
from tests.support.sim.fleet.service import DEFAULTS, PACKAGE, extend_config
from tests.support.supervisor.real_supervisor import RUN
from tests.support.supervisor.simulated_programs import fails

SERVERS = """
[service]
db = { ident = "t/db", roles = ["db"] }
cache = { ident = "t/cache", roles = ["cache"] }
"""
NEIGHBORS = f'hosts.h1 = ["web", "db", "cache"]\n{SERVERS}'
ELSEWHERE = Edit('hosts = { h1 = ["web", "db"], h2 = ["cache"] }')
HEALTH_CHECK = {"hooks/health-check": "#!/bin/sh\ntrue\n"}
OVERLAPS = {"service.toml": f"overlap = true\n{PACKAGE['service.toml']}"}
ROLLING = 'service.web.update_strategy = "rolling"\n'
ELECTION = """
hosts = { h1 = ["web"], h2 = ["web", "b"], h3 = ["web", "c"] }
role = { b = {}, c = {}, spare = {} }
service.web.topology = "leader"
"""


def publish_servers(stage):
    """Publish two packages, which need 10 and 20 seconds to start."""
    for name, port, seconds in (("db", "5432", 10), ("cache", "6379", 20)):
        files = {"default.toml": DEFAULTS.replace("8080", port)}
        stage.fleet.publish(f"t/{name}/1", files | {"hooks/init": f"#!/bin/sh\nsleep {seconds}\n"})


def list_earlier_servers(stage):
    """Reboot the host, and return the servers that start before `web`."""
    host, earlier = stage.hosts[0], []

    def record(process):
        if process.service == "web":
            earlier.append([name for name in ("db", "cache") if host.process(name)])

    stage.fleet.on_start.append(record)
    host.restart()
    stage.fleet.wait(40)
    stage.fleet.on_start.remove(record)
    return earlier[0] if host.serves() else None


def time_stop(stage):
    """Stop the service, and return the seconds until its signal, and from there until its exit."""
    host, signals = stage.hosts[0], []
    process, began_at = host.process(), stage.fleet.now
    stage.fleet.on_stop[:] = [lambda _: signals.append(stage.fleet.now)]
    stage.run("svc", "stop", "web")
    stage.fleet.until("it has exited", lambda: process.ended_at)
    stage.run("svc", "start", "web")
    stage.fleet.wait(5)
    return round(signals[0] - began_at), round(process.ended_at - signals[0])


def time_health_checks(stage):
    stage.fleet.wait(120)
    times = stage.hosts[0].start_times("web", "health-check")[-3:]
    return round(max(later - earlier for earlier, later in pairwise(times)), -1)


def count_failures_until_restart(stage):
    host = stage.hosts[0]
    stage.fleet.wait(60)
    process, earlier = host.process(), len(host.start_times("web", "health-check"))
    host.stub_hook("web", "health-check", fails(2))
    has_stopped = stage.fleet.wait_for(lambda: process.ended_at, 60)
    failures = len(host.start_times("web", "health-check")) - earlier
    host.holder.clear_override("web", "health-check")
    stage.fleet.wait(30)
    return failures if has_stopped else None


def time_overlap(stage):
    """Publish a release, and return for how long the old process runs beside the new one."""
    old, release = stage.hosts[0].process(), stage.publish()
    stage.fleet.wait(120)
    (new,) = stage.list_running()
    assert new.config["release"] == release
    return round(old.ended_at - new.started_at, -1)


def limit_memory(stage):
    package(OVERLAPS)(stage)
    stage.shortage = ""
    stage.patch(overlap.memory, "check_memory", lambda *_: stage.shortage)


def stops_without_memory(stage):
    old, stage.shortage = stage.hosts[0].process(), "the memory is full"
    stage.publish()
    has_stopped = stage.fleet.wait_for(lambda: old.ended_at, 90)
    stage.shortage = ""
    stage.fleet.wait(60)
    return has_stopped


def list_leaders(stage):
    return [process.host for process in stage.list_running() if process.term]


def find_only_elector(stage):
    """Cut the leader off, and return its name unless the other hosts elect another one."""
    (name,) = list_leaders(stage)
    stage.fleet.isolate(next(host for host in stage.hosts if host.name == name))
    stage.fleet.wait(30)
    leaders = list_leaders(stage)
    stage.fleet.heal()
    stage.fleet.wait(30)
    return name if leaders == [name] else None


def add_two_electors(stage):
    """One would not remove the effect, because the leader of two electors wins a tie."""
    for hosts in (("h1", "h2"), ("h1", "h2", "h3")):
        command("lease", "electorate", "web.default", *hosts, host=1)(stage)
        stage.settle()


def write_templates(stage):
    for name in ("one", "two"):
        files = {"hooks/run": RUN, **extend_config(source=name)}
        for path, text in files.items():
            (stage.directory / name / path).parent.mkdir(parents=True)
            (stage.directory / name / path).write_text(text)


ROWS = [
    Row(
        key="service.binds",
        hosts=2,
        file=f'hosts = {{ h1 = ["web", "db"], h2 = ["cache"] }}\n{SERVERS}',
        prepare=publish_servers,
        observe=lambda stage: stage.read("db"),
        unset={""},
        values=[(["db:cache.default"], {"10.0.0.2 "}), (["db:db.default"], {"10.0.0.1 "})],
        dangling=[["db:nothing.default"], ["db:db.nowhere"], ["nothing:db.default"]],
        undo=[reload("--bind=")],
    ),
    Row(
        key="service.binding_mode",
        file=f'{NEIGHBORS}web.binds = ["db:db.default"]',
        prepare=publish_servers,
        observe=list_earlier_servers,
        unset=["db"],
        values=[("relaxed", []), ("strict", ["db"])],
        dangling=["loose"],
        undo=[reload("--binding-mode=strict")],
    ),
    Row(
        key="service.after",
        hosts=2,
        file=f"hosts.h2 = []\n{NEIGHBORS}",
        prepare=publish_servers,
        observe=list_earlier_servers,
        unset=[],
        values=[(["db"], ["db"]), (["cache"], ["db", "cache"])],
        dangling=[["nothing"], ELSEWHERE],
        undo=[reload("--after=")],
    ),
    Row(
        key="service.requires_ready",
        hosts=2,
        file=f"hosts.h2 = []\n{NEIGHBORS}",
        prepare=publish_servers,
        observe=list_earlier_servers,
        unset=[],
        values=[(["db"], ["db"]), (["cache"], ["db", "cache"])],
        dangling=[["nothing"], ELSEWHERE],
        undo=[reload("--requires-ready=")],
    ),
    Row(
        key="service.shutdown_timeout",
        file='config."web.default".stubborn = true',
        observe=lambda stage: time_stop(stage)[1],
        unset=3,
        values=[(8, 8), (12, 12)],
        dangling=AN_AMOUNT,
        undo=[reload("--shutdown-timeout=1")],
    ),
    Row(
        key="service.drain",
        observe=lambda stage: time_stop(stage)[0],
        unset=0,
        values=[(8, 8), (12, 12)],
        dangling=AN_AMOUNT,
        undo=[reload("--drain=0")],
    ),
    Row(
        key="service.hook_timeouts",
        prepare=package({"hooks/pre-stop": "#!/bin/sh\nsleep 20\n"}),
        observe=lambda stage: time_stop(stage)[0],
        unset=20,
        values=[({"pre-stop": 5}, 5), ({"pre-stop": 10}, 10)],
        dangling=[{"nothing": 5}],
        undo=[reload("--hook-timeout=pre-stop=60")],
    ),
    Row(
        key="service.health_check_interval",
        prepare=package(HEALTH_CHECK),
        observe=time_health_checks,
        unset=30,
        values=[(10, 10), (20, 20)],
        dangling=AN_AMOUNT,
        undo=[reload("--health-check-interval=30")],
    ),
    Row(
        key="service.restart_after",
        file="service.web.health_check_interval = 5",
        prepare=package(HEALTH_CHECK),
        observe=count_failures_until_restart,
        unset=None,
        values=[(4, 4), (6, 6)],
        dangling=AN_AMOUNT,
        undo=[reload("--restart-after=0")],
    ),
    Row(
        key="service.warm_up",
        file=ROLLING,
        prepare=package(OVERLAPS),
        observe=time_overlap,
        unset=10,  # The old process is kept for this long after the warm-up.
        values=[(20, 30), (30, 40)],
        dangling=AN_AMOUNT,
        undo=[reload("--warm-up=0")],
    ),
    Row(
        key="service.wait_for_memory",
        file=ROLLING,
        prepare=limit_memory,
        observe=stops_without_memory,
        unset=True,
        values=[(True, False), (False, True)],
        dangling=A_FLAG,
        undo=[reload("--no-wait-for-memory")],
    ),
    Row(
        key="service.topology",
        prepare=package(ROLE),
        observe=list_leaders,
        unset=[],
        values=[("leader", ["h1"]), ("standalone", [])],
        dangling=["star"],
        undo=[reload("--topology=standalone")],
    ),
    Row(
        key="service.electors",
        hosts=3,
        file=ELECTION,
        prepare=package(ROLE),
        observe=find_only_elector,
        unset=None,
        values=[(["b"], "h2"), (["c"], "h3")],
        dangling=[["nowhere"], ["spare"]],
        undo=[add_two_electors],
    ),
    Row(
        key="service.config_from",
        prepare=write_templates,
        observe=lambda stage: stage.read("source"),
        unset={None},
        values=[("{directory}/one", {"one"}), ("{directory}/two", {"two"})],
        dangling=["{directory}/nowhere"],
        undo=[reload("--config-from=")],
    ),
]
