"""A database's password changes without a refused login. The tests use a simulated fleet."""

import json
from functools import partial

import pytest

from stead.apply.options import ApplyOptions
from stead.cli.fleet.rollback import list_earlier_secrets
from steadlib.errors import ConflictError, ServiceError
from supervisor.fleet.core.document import read_document
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.step_drafts import StepPreparation
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.fleet_files import apply, interrupt, plan, read_stored_config, refuse
from tests.support.sim.fleet.locked_ring import lock, people
from tests.support.sim.fleet.logins import KINDS, Logins, publish_client, publish_server
from tests.support.sim.fleet.service import CRASHES

__all__ = ["people"]  # A fixture.

pytestmark = [pytest.mark.simulation, pytest.mark.long]
FILE = """
[hosts]
h1 = ["app", "db"]
h2 = ["app"]
[service.db]
ident = "t/{kind}"
roles = ["db"]
update.min_healthy_time = "2s"
[service.shop]
ident = "t/shop/{release}"
roles = ["app"]
binds = ["{kind}:db.default"]
update.min_healthy_time = "2s"
"""
FRONT = """
[service.front]
ident = "t/front/{release}"
roles = ["app"]
binds = ["db:shop.default"]
update.min_healthy_time = "2s"
[config."front.default"]
port = 9000
"""
BAD_RELEASE = 3


class Shop:
    """A fleet in which two hosts run a client of one server."""

    def __init__(self, fleet, kind):
        self.fleet, self.kind, self.logins = fleet, kind, Logins(fleet, kind)
        self.rotate = f"--rotate=shop_{kind}"

    def write_file(self, release=1):
        return FILE.format(kind=self.kind, release=release)

    def apply(self, *options, release=1, code=0):
        return apply(self.fleet, self.write_file(release), "--yes", *options, code=code)

    def read_configs(self):
        return [read_stored_config(self.fleet, f"{name}.default") for name in ("db", "shop")]

    def until_replaced(self, old):
        def is_replaced():
            accepted = self.logins.list_accepted()
            return len(accepted) == 1 and accepted != old and self.logins.list_used() == accepted

        self.fleet.until("the password is replaced", is_replaced, within_s=400)

    def until_overlapping(self):
        """Wait until the server has two passwords, and one of the clients uses each."""
        self.fleet.until("both are used", lambda: len(self.logins.list_used()) == 2, within_s=100)


@pytest.fixture(params=KINDS)
def shop(request, tmp_path):
    with simulated_fleet(tmp_path) as fleet:
        publish_server(fleet, request.param)
        for release in (1, 2, BAD_RELEASE):
            publish_client(fleet, request.param, release, crashes=release == BAD_RELEASE)
        fleet.add_hosts(2)
        fleet.wait(5)
        shop = Shop(fleet, request.param)
        shop.apply()
        yield shop
        assert shop.logins.refusals == []


@pytest.mark.parametrize("is_locked", [False, True])
def test_the_old_password_works_until_the_last_client_has_switched(people, shop, is_locked):
    if is_locked:
        lock(shop.fleet.hosts[0], people)
        shop.apply()
    ((user, old_password),) = shop.logins.list_accepted()

    assert "failed requests" not in shop.apply(shop.rotate).stdout

    ((new_user, new_password),) = shop.logins.list_accepted()
    assert (new_user, new_password == old_password) == (user, False)
    assert shop.logins.list_used() == {(user, new_password)}
    shop.apply("--dry-run")
    run(shop.fleet.hosts[0], "fleet", "status", "--check")


@pytest.mark.parametrize("is_locked", [False, True])
def test_the_hosts_finish_a_release_and_a_rotation_alone(people, shop, monkeypatch, is_locked):
    fleet, old = shop.fleet, shop.logins.list_accepted()
    if is_locked:
        lock(fleet.hosts[0], people)

    interrupt(fleet, monkeypatch, shop.write_file(2), shop.rotate, is_published=True)

    shop.until_replaced(old)
    assert all("/shop/2/" in host.process("shop").config["release"] for host in fleet.hosts)
    fleet.wait(30)
    shop.apply("--dry-run", release=2)


@pytest.mark.parametrize("is_locked", [False, True])
def test_a_bad_release_takes_the_password_back_with_it(people, shop, monkeypatch, is_locked):
    fleet, old, configs = shop.fleet, shop.logins.list_accepted(), shop.read_configs()
    if is_locked:
        lock(fleet.hosts[0], people)

    interrupt(fleet, monkeypatch, shop.write_file(BAD_RELEASE), shop.rotate, is_published=True)

    fleet.until("the server has both", lambda: len(shop.logins.list_accepted()) == 2)
    fleet.until("it has returned", lambda: shop.logins.list_accepted() == old, within_s=400)
    fleet.wait(30)
    assert (shop.logins.list_used(), shop.read_configs()) == (old, configs)
    shop.apply(release=BAD_RELEASE, code=ServiceError.exit_code)

    shop.apply(release=2)  # The correction brings the new password too.
    shop.until_replaced(old)


@pytest.mark.parametrize("is_locked", [False, True])
def test_a_server_keeps_both_passwords_for_a_client_that_does_not_return(
    people, shop, monkeypatch, is_locked
):
    """The commit repairs the client, so it has no working state to return to."""
    fleet = shop.fleet
    if is_locked:
        lock(fleet.hosts[0], people)
    fleet.publish("t/front/1", {"BINDS_OPTIONAL": "db=port\n"})
    fleet.publish("t/front/2", {"BINDS_OPTIONAL": "db=port\n", **CRASHES})

    def write_file(release, front):
        return shop.write_file(release) + FRONT.format(release=front)

    apply(fleet, write_file(1, front=1), "--yes")
    monkeypatch.setattr(StepPreparation, "_is_working", lambda self: self._group.service != "shop")

    interrupt(fleet, monkeypatch, write_file(2, front=2), shop.rotate, is_published=True)
    fleet.wait(300)

    assert all("/shop/2/" in host.process("shop").config["release"] for host in fleet.hosts)
    assert shop.logins.list_used() < shop.logins.list_accepted()
    assert "new password" in apply(fleet, write_file(2, 2), code=ServiceError.exit_code).stderr

    apply(fleet, write_file(2, front=1), "--yes")
    assert len(shop.logins.list_accepted()) == 1
    assert shop.logins.list_used() == shop.logins.list_accepted()


def test_a_value_that_is_stored_but_not_published_changes_nothing(shop, monkeypatch):
    fleet, count = shop.fleet, len(shop.fleet.processes)

    interrupt(fleet, monkeypatch, shop.write_file(), shop.rotate, is_published=False)

    fleet.wait(60)
    assert len(fleet.processes) == count
    shop.apply("--dry-run")


@pytest.mark.parametrize("delay_s", range(2, 50, 6))
def test_another_release_can_interrupt_a_rotation_at_any_time(shop, delay_s):
    old = shop.logins.list_accepted()
    shop.apply(shop.rotate, "--wait=0")
    shop.fleet.wait(delay_s)

    shop.apply(release=2)

    assert len(shop.logins.list_accepted()) == 1
    assert shop.logins.list_used() == shop.logins.list_accepted() != old
    shop.apply("--dry-run", release=2)


@pytest.mark.parametrize("delay_s", range(2, 50, 6))
def test_a_bad_release_can_interrupt_a_rotation_at_any_time(shop, delay_s):
    old = shop.logins.list_accepted()
    shop.apply(shop.rotate, "--wait=0")
    shop.fleet.wait(delay_s)

    shop.apply(release=BAD_RELEASE, code=ServiceError.exit_code)
    shop.apply()

    assert len(shop.logins.list_accepted()) == 1
    assert shop.logins.list_used() == shop.logins.list_accepted() != old


def test_a_third_password_must_wait_for_the_rotation(shop):
    fleet = shop.fleet
    run(fleet.hosts[0], "rollout", "freeze", "shop.default")
    shop.apply(shop.rotate, "--wait=0")
    fleet.wait(60)
    assert len(shop.logins.list_accepted()) == 2

    refuse(fleet, shop.write_file(), ConflictError.exit_code, "--yes", shop.rotate)


def test_one_group_cannot_return_to_a_login_that_has_ended(shop):
    host = shop.fleet.hosts[0]
    shop.apply(shop.rotate, release=2)

    for command in (
        ["rollout", "rollback", "shop.default"],
        ["config", "revert", "shop.default", "1"],
    ):
        assert host.stead(*command).returncode == ConflictError.exit_code

    shop.fleet.wait(30)
    assert shop.logins.list_used() == shop.logins.list_accepted()


@pytest.mark.parametrize("shop", ["postgresql"], indirect=True)
def test_the_interim_login_keeps_its_password_while_clients_use_it(shop):
    fleet = shop.fleet
    shop.apply(shop.rotate, "--wait=0")

    def has_one_password_for_two_logins():
        accepted = shop.logins.list_accepted()
        return len(accepted) == 2 and len({password for _, password in accepted}) == 1

    fleet.until("round 2 has begun", has_one_password_for_two_logins)
    run(fleet.hosts[0], "rollout", "freeze", "shop.default")

    refuse(fleet, shop.write_file(), ConflictError.exit_code, "--yes", shop.rotate)


@pytest.mark.parametrize("is_finished", [False, True])
def test_a_rollback_returns_to_the_earlier_password(shop, monkeypatch, is_finished):
    fleet, old, configs = shop.fleet, shop.logins.list_accepted(), shop.read_configs()
    shop.apply(shop.rotate, *(() if is_finished else ("--wait=0",)))
    if not is_finished:
        shop.until_overlapping()
    history = read_document(fleet.hosts[0].internals.records, FLEET_FILE).history
    earlier = list_earlier_secrets(history, history[-2])

    monkeypatch.setattr(
        "stead.apply.options.ApplyOptions", partial(ApplyOptions, earlier_secrets=earlier)
    )

    assert f"revert secret shop_{shop.kind}" in plan(fleet, shop.write_file())
    shop.apply()

    assert shop.logins.list_used() == shop.logins.list_accepted() == old
    assert shop.read_configs() == configs


def test_a_host_that_joins_with_a_rotation_can_log_in(shop):
    fleet = shop.fleet
    new_host = fleet.add_host()
    fleet.wait(5)
    text = shop.write_file().replace('h2 = ["app"]', 'h2 = ["app"]\nh3 = ["app"]')

    apply(fleet, text, "--yes", shop.rotate)

    assert new_host.serves("shop")
    assert shop.logins.list_used() == shop.logins.list_accepted()


@pytest.mark.parametrize("kind", KINDS)
def test_logins_that_could_fail_need_confirmation(tmp_path, kind):
    """PostgreSQL's client has a fixed user, and the other servers have an older package."""
    with simulated_fleet(tmp_path) as fleet:
        publish_server(fleet, kind, has_second_password=False)
        publish_client(fleet, kind, 1, has_fixed_user=True)
        fleet.add_hosts(2)
        fleet.wait(5)
        shop = Shop(fleet, kind)
        shop.apply()

        steps = json.loads(shop.apply(shop.rotate, "--json").stdout)["steps"]

        assert [step["subject"] for step in steps if step["act"] == "accept"] == ["failed requests"]


def list_risks(fleet, text, *options):
    steps = json.loads(apply(fleet, text, "--dry-run", "--json", *options, code=12).stdout)["steps"]
    return [step["subject"] for step in steps if step["act"] == "accept"]


@pytest.mark.parametrize("shop", ["postgresql"], indirect=True)
def test_an_interim_login_needs_a_server_that_disables_it_afterwards(shop):
    assert list_risks(shop.fleet, shop.write_file(), shop.rotate) == []
    publish_server(shop.fleet, "postgresql", version=2, disables_accounts=False)
    text = shop.write_file().replace("t/postgresql", "t/postgresql/2")
    assert list_risks(shop.fleet, text, shop.rotate) == ["failed requests"]


@pytest.mark.parametrize("shop", ["redis"], indirect=True)
def test_a_rotation_leaves_a_second_password_of_the_file_alone(shop):
    text = shop.write_file() + '[config."db.default"]\nsecond_password = "of-another-client"\n'
    assert list_risks(shop.fleet, text, shop.rotate) == ["failed requests"]
