"""Tests that the same situation gives the same exit code in every command that has `--wait`."""

import asyncio
import json
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest

from stead.cli import index
from stead.hosts import reboot
from steadlib.errors import ServiceError, SteadError
from supervisor.certificates.keeper import CertificateKeeper
from supervisor.cli.host import host_file
from supervisor.model.messages.service_status import ServiceRow
from tests.support.errors import assert_error
from tests.support.sim.fleet.change_outcomes import GROUP, VALIDATING_HOOKS
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.tls_ring import CA, Ring
from tests.support.supervisor.simulated_programs import HANGS, Program, fails

pytestmark = pytest.mark.simulation
EXIT_CODES = {"success": 0, "late failure": 11, "timeout": 7}
CONFIGURE = f"config apply {GROUP} word=new"
START_ROLLOUT = f"rollout start {GROUP} --release t/web/2 --channel unstable"
ELECTORATE = f"lease electorate {GROUP} h1 h2 h3"
# The last command line of each row is tested, and the others prepare it.
STARTS = [
    ("svc unload web", "apply {root}/host.toml"),
    ("apply {root}/host.toml",),
    ("svc unload web", "apply {root}/fleet.toml"),
    ("apply {root}/fleet.toml",),
    ("svc unload web", "svc load t/web"),
    ("svc load t/web --force --group other",),
    ("svc stop web", "svc start web"),
    ("svc restart web",),
    (CONFIGURE,),
    (CONFIGURE, f"config apply {GROUP} word=newer", f"config revert {GROUP} 1"),
    (f"file upload {GROUP} {{root}}/host.toml",),
    (START_ROLLOUT,),
    (f"{START_ROLLOUT} --wait 60", f"rollout rollback {GROUP}"),
    (START_ROLLOUT, f"rollout abort {GROUP} --wait 60", f"rollout retry {GROUP}"),
    (f"{START_ROLLOUT} --min-healthy-time 100s", f"rollout abort {GROUP}"),
    (CONFIGURE, "rollout restore --at 35s --yes"),
]
# These commands start nothing that could fail later.
STOPS = ["svc stop web", "svc unload web", "sup term"]
ORDERS = [f"certificate {verb} {GROUP} www.shop.test" for verb in ("add", "renew")]
RING_CHANGES = [
    f"lease step-down {GROUP}",
    f"lease promote {GROUP} {{follower}}",
    f"lease pin {GROUP} {{follower}}",
    "ring key add",
    "ring key use {new_key}",
    "ring key remove {new_key}",
    "ring expel {leader} --no-rotate",
]
JOB_WAITS = [
    *("up", "down", "restore", "host add", "host remove", "database import"),
    *("fleet down", "fleet restore", "fleet remove-host", "fleet database import"),
]
NOT_IN_TABLE = {
    "svc status": "It changes nothing.",
    "sup status": "It changes nothing.",
    "plan test": "It changes only a temporary supervisor, and a timeout fails the test.",
    **dict.fromkeys(JOB_WAITS, "It waits for running jobs before its change."),
    "aws bootstrap": "tests/stead/aws/test_bootstrap.py has its rows, which need real processes.",
    "sup upgrade": "test_upgrade.py has its rows, which need a real holder.",
    "lease recover": "tests/sim/test_departures.py has its rows, which need a lost majority.",
}


def find_verb(line):
    return max((verb for verb in index.VERBS if f"{line} ".startswith(f"{verb} ")), key=len)


@pytest.fixture
def fleet(tmp_path, monkeypatch):
    monkeypatch.setattr("sys.argv", ["stead", "--json"])  # Print errors as JSON.
    with simulated_fleet(tmp_path) as fleet:
        fleet.publish("t/web/1", VALIDATING_HOOKS)
        fleet.publish("t/web/2", VALIDATING_HOOKS, channel="unstable")
        yield fleet


def run(host, line, **names):
    return host.stead(*line.format(root=host.root.path, **names).split())


def write_host_file(host, word="new", **spec):
    spec = {"ident": "t/web", "update_strategy": "rolling", **spec}
    settings = "".join(f'{key} = "{value}"\n' for key, value in spec.items())
    text = f'[service.web]\n{settings}[config."{GROUP}"]\nword = "{word}"\n'
    (host.root.path / "host.toml").write_text(text)
    placed = text.replace("\n", '\nroles = ["web"]\n', 1)
    (host.root.path / "fleet.toml").write_text(f'{placed}[hosts]\n{host.name} = ["web"]\n')


def apply(host, word, wait_s=120, **spec):
    write_host_file(host, word, **spec)
    return run(host, f"apply {{root}}/host.toml --json --wait {wait_s}")


def keep_crashing(host):
    """Make the service exit every 7 seconds, which is within its health-check period."""

    def crash():
        if host.process():
            host.exit("web", code=1)
        keep_crashing(host)

    host.fleet.world.after(7, crash)


def test_every_waiting_command_is_accounted_for():
    waiting = {
        verb
        for verb, entry in index.VERBS.items()
        if not entry.get("hidden")
        and any("--wait" in parameter.opts for parameter in index.load(verb).params)
    }
    lines = [*(row[-1] for row in STARTS), *STOPS, *RING_CHANGES, *ORDERS]
    lines += ["ring join", "host reboot"]
    assert waiting == {*map(find_verb, lines), *NOT_IN_TABLE}


@pytest.mark.parametrize("situation", EXIT_CODES)
@pytest.mark.parametrize("lines", STARTS, ids=lambda lines: find_verb(lines[-1]))
def test_exit_code_of_a_change_to_a_running_service(fleet, lines, situation):
    fleet.load("t/web", strategy="rolling")
    host = fleet.add_host()
    write_host_file(host)
    fleet.wait(30)
    for line in lines[:-1]:
        assert run(host, line).returncode == 0
        fleet.wait(5)
    if situation == "late failure":
        keep_crashing(host)
    elif situation == "timeout":
        for hook in ("init", "file-updated"):
            host.stub_hook("web", hook, Program(after_s=50))
    result = run(host, f"{lines[-1]} --wait {20 if situation == 'timeout' else 900}")
    assert result.returncode == EXIT_CODES[situation], result.stderr


@pytest.mark.parametrize(("situation", "wait_s"), [("success", 120), ("timeout", 1)])
@pytest.mark.parametrize("line", STOPS)
def test_exit_code_of_a_stop(fleet, monkeypatch, line, situation, wait_s):
    monkeypatch.setattr("supervisor.cli.host.sup.pidfd_open", lambda _: None)
    host = fleet.add_host()
    host.stub_hook("web", "run", HANGS)
    host.load("t/web", wait_s=0)
    fleet.wait(5)
    assert run(host, f"{line} --wait {wait_s}").returncode == EXIT_CODES[situation]


@pytest.mark.parametrize(("situation", "wait_s"), [("success", 120), ("timeout", 0.001)])
@pytest.mark.parametrize("line", RING_CHANGES, ids=find_verb)
def test_exit_code_of_a_change_to_the_ring(fleet, line, situation, wait_s):
    fleet.load("t/web", topology="leader")
    hosts = fleet.add_hosts(3)
    fleet.wait(5)
    assert run(hosts[0], ELECTORATE).returncode == 0
    fleet.until_serving()
    fleet.wait(5)
    leader = hosts[0].internals.census.leader(GROUP).sys.hostname
    follower = next(host for host in hosts if host.name != leader)
    new_key = json.loads(run(follower, "ring key add --json").stdout)["revision"]
    fleet.wait(2)
    names = {"follower": follower.name, "leader": leader, "new_key": new_key}
    result = run(follower, f"{line} --wait {wait_s}", **names)
    assert result.returncode == EXIT_CODES[situation], result.stderr


@pytest.mark.parametrize("situation", ["success", "timeout"])
def test_exit_code_of_a_join(fleet, situation):
    host, peer = fleet.add_hosts(2)
    address = "{}:{}".format(*peer.internals.ring.members.me.address)
    if situation == "timeout":
        peer.shut_down()
    fleet.wait(60)
    assert run(host, f"ring join {address} --wait 5").returncode == EXIT_CODES[situation]


@pytest.mark.parametrize(("situation", "wait_s"), [("success", 120), ("timeout", 20)])
@pytest.mark.parametrize("line", ORDERS, ids=find_verb)
def test_exit_code_of_an_order(fleet, monkeypatch, line, situation, wait_s):
    authority = Ring(fleet)

    @asynccontextmanager
    async def order_slowly(*arguments):
        await asyncio.sleep(30)
        async with authority.begin_order(*arguments) as order:
            yield order

    monkeypatch.setattr(CertificateKeeper.__init__, "__defaults__", (order_slowly,))
    fleet.load("t/web")
    host = fleet.add_host()
    fleet.until_serving()
    for step in (f"certificate authority {GROUP} {CA} --agree-tos", *ORDERS[: ORDERS.index(line)]):
        assert run(host, step).returncode == 0
        fleet.wait(60)
    assert run(host, f"{line} --wait {wait_s}").returncode == EXIT_CODES[situation]


@pytest.mark.parametrize(
    ("situation", "state"),
    [("success", "ready"), ("late failure", "backoff"), ("timeout", "starting")],
)
def test_exit_code_of_a_reboot(monkeypatch, situation, state):
    def connect(state):
        row = ServiceRow(service="web", state=state, ready=state == "ready", desired="up")
        return Mock(label="h1", services={"web": row})

    monkeypatch.setattr(reboot, "HostConnection", lambda _: connect(state))
    hosts = Mock(service="web", status_command="stead status", are_links_up=lambda _: True)
    exit_code = 0
    try:
        reboot.wait_until_recovered(hosts, connect("ready"), 0)
    except SteadError as error:
        exit_code = error.exit_code
    assert exit_code == EXIT_CODES[situation]


def test_the_health_check_period_does_not_count_toward_the_time_limit(fleet):
    host = fleet.add_host()
    for line in ("svc load t/web", CONFIGURE, "svc restart web"):
        assert run(host, f"{line} --wait 5").returncode == 0


def test_a_request_of_an_older_client_fails_on_a_timeout(fleet):
    host = fleet.add_host()
    host.stub_hook("web", "init", Program(after_s=50))
    with pytest.raises(ServiceError):
        host.load("t/web", wait_s=5)
    assert run(host, "svc status --wait 5").returncode == 11


@pytest.mark.parametrize(
    ("strategy", "code"), [("none", "config_rolled_back"), ("rolling", "rollout_rolled_back")]
)
def test_apply_reports_the_rollback_of_a_configuration(fleet, strategy, code):
    host = fleet.add_host()
    assert apply(host, "good", update_strategy=strategy).returncode == 0
    assert_error(apply(host, "wrong", update_strategy=strategy), code)
    fleet.wait(20)
    fleet.world.after(7, lambda: host.exit("web", code=1))
    assert_error(apply(host, "late", update_strategy=strategy), code)
    fleet.wait(20)
    assert apply(host, "good", wait_s=1, update_strategy=strategy).returncode == 0


def test_apply_reports_the_late_rollback_of_a_release(fleet):
    host = fleet.add_host()
    assert apply(host, "good", update_strategy="none").returncode == 0
    release = fleet.publish("t/web/3", VALIDATING_HOOKS)
    fleet.world.after(7, lambda: host.exit("web", code=1))
    result = apply(host, "good", update_strategy="none", ident=release)
    assert_error(result, "change_rolled_back")
    assert apply(host, "good", update_strategy="none").returncode == 0


@pytest.mark.parametrize("strategy", ["none", "rolling"])
@pytest.mark.parametrize("line", ["apply {root}/host.toml", f"config apply {GROUP} word=slow"])
def test_a_repeated_command_waits_for_the_change_in_progress(fleet, line, strategy):
    host = fleet.add_host()
    assert apply(host, "good", update_strategy=strategy).returncode == 0
    assert apply(host, "slow", wait_s=5, update_strategy=strategy).returncode == 7
    fleet.world.after(32, lambda: host.exit("web", code=1))
    assert run(host, f"{line} --wait 120").returncode == 11


@pytest.mark.parametrize("strategy", ["none", "rolling"])
def test_apply_can_change_the_configuration_and_the_spec_at_once(fleet, strategy):
    host = fleet.add_host()
    assert apply(host, "good", update_strategy=strategy).returncode == 0
    result = apply(host, "new", update_strategy=strategy, binding_mode="relaxed")
    assert result.returncode == 0, result.stderr


def test_apply_waits_for_a_group_that_is_still_forming(fleet):
    hosts = fleet.add_hosts(3)
    fleet.wait(5)
    assert run(hosts[0], ELECTORATE).returncode == 0
    for host in hosts:
        host.stub_hook("web", "init", *[fails(1)] * 5, Program())
    results = [
        apply(host, "good", wait_s, topology="leader")
        for host, wait_s in zip(hosts, (5, 5, 500), strict=True)
    ]
    assert [result.returncode for result in results] == [7, 7, 0], results


@pytest.mark.parametrize("is_loaded", [False, True])
@pytest.mark.parametrize(("other_word", "exit_code"), [("new", 0), ("other", 6)])
def test_parallel_applies_conflict_only_if_they_differ(
    fleet, monkeypatch, is_loaded, other_word, exit_code
):
    if is_loaded:
        fleet.load("t/web", strategy="rolling")
    host, other = fleet.add_hosts(2)
    fleet.wait(30)
    build_plan = host_file.build_plan

    def plan_too_slowly(*arguments, **options):
        body = f'word = "{other_word}"'.encode()
        other.send_command("config apply", group=GROUP, body=body, wait_s=0)
        fleet.wait(2)
        return build_plan(*arguments, **options)

    monkeypatch.setattr(host_file, "build_plan", plan_too_slowly)
    assert apply(host, "new").returncode == exit_code
    assert host.internals.group_configs.current_version(GROUP) == 1


@pytest.mark.parametrize("is_applied_first", [False, True])
def test_start_reports_the_rollback_of_a_stopped_services_configuration(fleet, is_applied_first):
    host = fleet.add_host()
    assert apply(host, "good", update_strategy="none").returncode == 0
    assert run(host, "svc stop web").returncode == 0
    if is_applied_first:
        assert run(host, f"config apply {GROUP} word=wrong").returncode == 0
        result = run(host, "svc start web --json")
    else:
        result = apply(host, "wrong", update_strategy="none")
    assert result.returncode == 11
    assert_error(result, "config_rolled_back")
    assert run(host, "svc stop web").returncode == 0
    assert apply(host, "good", update_strategy="none").returncode == 0
