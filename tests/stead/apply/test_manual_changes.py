"""Commands that change a group by hand meet the changes of a fleet file."""

import pytest
from msgspec.structs import replace

from stead.apply.ring import Ring
from supervisor.base.clock import format_timestamp
from supervisor.client.clients import sign_locally
from supervisor.cluster.rollout.core.document import Result
from supervisor.fleet.group_states import GroupStates
from supervisor.model.groups.config import make_config_key
from supervisor.model.spec.spec import ServiceGroup
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.declarations import read_interval
from tests.support.sim.fleet.fleet_files import apply, get_password
from tests.support.sim.fleet.locked_ring import lock, people
from tests.support.sim.fleet.patches import get_loop
from tests.support.sim.fleet.tiers import build_file, build_tiers, declare, fleet, serves

__all__ = ["fleet", "people"]  # Fixtures.

pytestmark = pytest.mark.simulation
WEB = ServiceGroup.parse("web.default")


def build_web(word, interval_s):
    settings = f'health_check_interval = {interval_s}\nupdate_strategy = "rolling"'
    return build_file(declare("web", f'word = "{word}"', settings=settings))


def test_a_manual_repair_after_a_failed_change_is_not_undone(fleet):
    apply(fleet, build_tiers("d1", 'word = "w1"'))
    apply(fleet, build_tiers("d2", "crash = true"), code=11)
    run(fleet.hosts[0], "config", "apply", "web.default", "word=repaired")
    fleet.wait(60)
    assert serves(fleet, "web", word="repaired")


def test_a_waiting_step_does_not_overwrite_a_manual_change(fleet):
    host, keep = fleet.hosts[0], '[keep]\n"web.default" = ["password"]\n'
    apply(fleet, build_tiers("d1", 'word = "w1"') + keep)
    run(host, "rollout", "freeze", "db.default")
    edited = build_tiers("d2", 'word = "w2"') + keep
    apply(fleet, edited, "--wait", "0")
    run(host, "config", "apply", "web.default", "password=manual")
    run(host, "rollout", "unfreeze", "db.default")
    fleet.wait(60)
    assert serves(fleet, "web", word="w1", password="manual")
    apply(fleet, edited)
    assert serves(fleet, "web", word="w2", password="manual")


def test_backing_out_of_a_step_fails_its_change(fleet):
    host = fleet.hosts[0]
    apply(fleet, build_tiers("d1", 'word = "w1"'))
    edited = build_tiers("d2", 'word = "w2"')
    apply(fleet, edited, "--wait", "0")
    fleet.until(
        "a member has the step", lambda: any(h.serves("db", word="d2") for h in fleet.hosts)
    )
    run(host, "rollout", "start", "db.default", "--config", "1")
    fleet.wait(60)
    assert serves(fleet, "db", word="d1")
    assert serves(fleet, "web", word="w1")
    apply(fleet, edited, code=11)


def test_a_group_without_hosts_has_the_files_table_for_manual_changes(fleet):
    text = build_file(declare("db")) + "[role.later]\n"
    apply(fleet, text + declare("web", 'word = "declared"').replace('["app"]', '["later"]'), code=7)
    run(fleet.hosts[0], "config", "apply", "web.default", "password=manual")
    late = fleet.add_host(roles=("later",))
    fleet.until("it serves", lambda: late.serves(word="declared", password="manual"))


def test_a_restore_returns_the_spec_with_its_values(fleet):
    apply(fleet, build_web("old", 5))
    fleet.wait(5)
    moment = format_timestamp(fleet.hosts[0].internals.group_configs.current(WEB).applied_at + 8)
    fleet.wait(10)
    apply(fleet, build_web("new", 6))
    run(fleet.hosts[0], "rollout", "restore", "--at", moment, "--yes")
    fleet.until_serving(word="old")
    assert list(map(read_interval, fleet.hosts)) == [5, 5]


def test_a_locked_ring_takes_no_spec_from_a_configuration_alone(fleet, people, monkeypatch):
    host = fleet.hosts[0]
    lock(host, people)
    apply(fleet, build_web("old", 5), "--yes")
    fleet.sign, put = sign_locally, host.internals.ring.put
    stored = host.internals.group_configs.current(WEB)

    async def put_with_other_spec(key, body, **options):
        if key == make_config_key(WEB):
            forged = stored.with_spec(stored.spec.replace("= 5", "= 6"))
            assert forged.spec != stored.spec
            body = replace(forged, is_declared=False).encode_body()
        return await put(key, body, **options)

    monkeypatch.setattr(host.internals.ring, "put", put_with_other_spec)
    host.stead("config", "apply", "web.default", "word=new", "--wait", "0")
    fleet.wait(60)
    assert host.internals.rollouts.get_rollout(WEB).target.config == 2
    assert list(map(read_interval, fleet.hosts)) == [5, 5]

    # The same state arises if a concurrent apply displaces the file of a rollout.
    fleet.until("it ends", lambda: not host.internals.rollouts.get_rollout(WEB).open, within_s=140)
    assert host.internals.rollouts.get_rollout(WEB).result is Result.ROLLED_BACK
    assert list(map(read_interval, fleet.hosts)) == [5, 5]
    monkeypatch.setattr(host.internals.ring, "put", put)
    apply(fleet, build_web("new", 6), "--yes")
    assert list(map(read_interval, fleet.hosts)) == [6, 6]


def test_a_skipped_host_catches_up_however_late_the_file_reaches_it(fleet, people, monkeypatch):
    first, late = fleet.hosts
    lock(first, people)
    apply(fleet, build_web("old", 5), "--yes")
    fleet.sign, may_run_spec = sign_locally, GroupStates.may_run_spec

    def may_run_unless_late(*arguments):
        return get_loop().machine is not late and may_run_spec(*arguments)

    with monkeypatch.context() as patches:
        patches.setattr(GroupStates, "may_run_spec", may_run_unless_late)
        apply(fleet, build_web("new", 6), "--yes", "--wait", "0")
        fleet.until("the rollout begins", lambda: first.internals.rollouts.get_rollout(WEB).open)
        run(first, "rollout", "skip", "web.default", late.name)
        fleet.wait(240)
        assert list(map(read_interval, fleet.hosts)) == [6, 5]

    fleet.until("it catches up", lambda: read_interval(late) == 6)


def test_a_key_that_returns_after_a_rotation_gets_the_present_value(fleet):
    services = build_file(declare("db"), declare("web"))
    secret = '[secret.shared]\ngenerate = true\nkeys = ["db.default:password"%s]\n'
    both, one = services + secret % ', "web.default:password"', services + secret % ""
    apply(fleet, both, "--yes")
    apply(fleet, one, "--yes")
    apply(fleet, one, "--yes", "--rotate", "shared")
    apply(fleet, both, "--yes")
    assert serves(fleet, "web", password=fleet.hosts[0].process("db").config["password"])
    apply(fleet, both, "--dry-run")
    fleet.hosts[0].stead("config", "apply", "--secret", "web.default", "password", stdin="other")
    fleet.wait(30)
    apply(fleet, both, "--dry-run", code=12)
    assert fleet.hosts[0].stead("fleet", "status", "--check").returncode == 12


@pytest.mark.parametrize("is_locked", [False, True])
def test_a_killed_rotation_leaves_no_key_behind(fleet, people, monkeypatch, is_locked):
    keys = '["db.default:password", "web.default:password"]'
    text = build_file(declare("db"), declare("web")) + f"[secret.s]\ngenerate = true\nkeys = {keys}"
    if is_locked:
        lock(fleet.hosts[0], people)
    apply(fleet, text, "--yes")
    before, send = get_password(fleet), Ring.send

    def send_and_die(ring, request, **options):
        reply = send(ring, request, **options)
        if request.command_name() in ("fleet secret store", "fleet secret rotate"):
            raise KeyboardInterrupt
        return reply

    monkeypatch.setattr(Ring, "send", send_and_die)
    apply(fleet, text, "--yes", "--rotate", "s", code=130)
    fleet.wait(90)
    assert get_password(fleet) == before  # Only a revision puts a value in force.
    monkeypatch.setattr(Ring, "send", send)
    apply(fleet, text, "--dry-run")
    apply(fleet, text, "--yes", "--rotate", "s")
    assert get_password(fleet) != before
