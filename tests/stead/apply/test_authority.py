"""The hosts switch to a new certificate authority (CA) alone. The tests use a simulated fleet."""

import json
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from stead.apply import executor
from steadlib.errors import ConflictError, DeniedError, ServiceError, UnavailableError
from supervisor.certificates import staging
from supervisor.certificates.core import documents
from supervisor.certificates.core.order_messages import OrderEvent, OrderFailure
from supervisor.fleet import publisher
from supervisor.fleet.core.document import FORMAT, UNVERSIONED_FORMAT, read_document
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.secrets import certificate_authority
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.secrets import sealed
from supervisor.ring.lock.prover import building_on
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.fleet_files import add_host, apply, interrupt, refuse
from tests.support.sim.fleet.locked_ring import lock, people
from tests.support.sim.fleet.plan_checker import PlanChecker
from tests.support.sim.fleet.service import CRASHES
from tests.support.sim.fleet.sites import Sites, get_certificate_path, serving_sites

__all__ = ["people"]  # A fixture.

pytestmark = [pytest.mark.simulation, pytest.mark.long]
OLD, NEW, BROKEN = (f"https://{name}.test/directory" for name in ("old", "new", "broken"))
SHOP, BLOG = "shop.example.org", "blog.example.org"
BAD_RELEASE = 3
with_and_without_lock = pytest.mark.parametrize("site", ["unlocked", "locked"], indirect=True)


def write_file(ca=NEW, release=1, domains=(SHOP,), hosts=("h1", "h2"), idle=()):
    roles = {**dict.fromkeys(hosts, '["web"]'), **dict.fromkeys(idle, "[]")}
    return "\n".join(
        [
            f'fleet.certificates = "{ca}"' if ca else "",
            *(f"hosts.{host} = {value}" for host, value in roles.items()),
            f'[service.shop]\nident = "t/web/{release}"\nroles = ["web"]',
            f'update.min_healthy_time = "2s"\nwarm_up = 1\ndomains = {json.dumps(domains)}',
        ]
    )


class Site:
    """A fleet with one site. `issuers` has the CA of each certificate chain that was issued."""

    def __init__(self, fleet, issuers):
        self.fleet, self.issuers, self.host = fleet, issuers, fleet.hosts[0]

    def read_authority(self):
        record = self.host.internals.records.get(documents.authority_key(PROXY_GROUP))
        return documents.read_authority(record).directory

    def list_served(self, domain=SHOP, hosts=None):
        paths = (get_certificate_path(host, domain) for host in hosts or self.fleet.hosts)
        return {self.issuers[path.read_text()] if path.exists() else None for path in paths}

    def list_staged(self):
        return list(staging.list_versions(self.host.internals, PROXY_GROUP))

    def until_served(self, ca, domain=SHOP, hosts=None):
        self.fleet.until(
            f"{domain} has {ca}", lambda: self.list_served(domain, hosts) == {ca}, within_s=300
        )

    def assert_unchanged(self):
        assert (self.read_authority(), self.list_served()) == (OLD, {OLD})

    def assert_settled(self, text):
        self.fleet.wait(40)
        apply(self.fleet, text, "--dry-run")
        run(self.host, "fleet", "status", "--check")

    def read_failing_status(self):
        result = self.host.stead("fleet", "status", "--check")
        assert result.returncode
        return result.stdout + result.stderr


@pytest.fixture
def site(tmp_path, monkeypatch, people, request):
    issuers, begin_order = {}, Sites.begin_order

    @asynccontextmanager
    async def record_order(sites, order_request, environ):
        async with begin_order(sites, order_request, environ) as order:
            event = await order.next()
        if order_request.directory == BROKEN:
            event = OrderEvent(error=OrderFailure("connection", "the name does not resolve"))
        elif event.certificate is not None:
            issuers[event.certificate.chain] = order_request.directory
        yield SimpleNamespace(next=AsyncMock(return_value=event))

    monkeypatch.setattr(Sites, "begin_order", record_order)
    with simulated_fleet(tmp_path) as fleet, serving_sites(fleet):
        for release in (1, 2, BAD_RELEASE):
            fleet.publish(f"t/web/{release}", CRASHES if release == BAD_RELEASE else {})
        fleet.add_hosts(2)
        fleet.wait(5)
        if getattr(request, "param", "") == "locked":
            lock(fleet.hosts[0], people)
        apply(fleet, write_file(OLD), "--yes")
        yield Site(fleet, issuers)


def read_format(site):
    return read_document(site.host.internals.records, FLEET_FILE).format


@with_and_without_lock
def test_the_hosts_finish_a_release_a_domain_and_a_switch_alone(site, monkeypatch):
    text = write_file(release=2, domains=(SHOP, BLOG))
    assert read_format(site) == UNVERSIONED_FORMAT

    interrupt(site.fleet, monkeypatch, text, is_published=True)

    site.assert_unchanged()
    assert read_format(site) == FORMAT
    site.until_served(NEW)
    assert all("/web/2/" in host.process("shop").config["release"] for host in site.fleet.hosts)
    site.until_served(NEW, BLOG)
    site.assert_settled(text)
    assert site.list_staged() == []
    run(site.host, "certificate", "renew", PROXY_GROUP, SHOP)  # The hosts trust the new account.


@with_and_without_lock
def test_a_bad_release_keeps_the_old_authority_until_it_is_corrected(site, monkeypatch):
    fleet = site.fleet
    interrupt(fleet, monkeypatch, write_file(release=BAD_RELEASE), is_published=True)
    fleet.wait(200)

    site.assert_unchanged()
    assert "certificate authority" in site.read_failing_status()
    apply(fleet, write_file(release=BAD_RELEASE), code=ServiceError.exit_code)

    apply(fleet, write_file(release=2), "--yes")
    assert site.list_served() == {NEW}
    assert list(site.issuers.values()).count(NEW) == 1


def test_a_new_service_that_fails_keeps_the_old_authority(site):
    worker = f'\n[service.worker]\nident = "t/web/{BAD_RELEASE}"\nroles = ["web"]\n'
    text = write_file() + worker + '[config."worker.default"]\nport = 9000\n'
    apply(site.fleet, text, "--yes", code=ServiceError.exit_code)
    site.fleet.wait(60)
    site.assert_unchanged()


@with_and_without_lock
def test_a_commit_can_change_only_the_authority_and_be_reverted(site, monkeypatch):
    PlanChecker(site.fleet, monkeypatch)
    count = len(site.fleet.processes)
    for ca in (NEW, OLD):
        apply(site.fleet, write_file(ca), "--yes")
        assert (site.read_authority(), site.list_served()) == (ca, {ca})
    assert len(site.fleet.processes) == count

    apply(site.fleet, write_file(OLD, release=2), "--yes")
    assert read_format(site) == UNVERSIONED_FORMAT


def test_a_pending_switch_is_no_success(site):
    apply(site.fleet, write_file(), "--yes", "--wait=0")
    assert "new certificate authority" in site.read_failing_status()


def test_a_failed_switch_to_the_default_is_remembered(site):
    apply(site.fleet, write_file("", BAD_RELEASE), "--yes", code=ServiceError.exit_code)
    apply(site.fleet, write_file("", 2), "--yes")
    assert site.list_served() == {documents.AUTHORITIES["letsencrypt"]}


@with_and_without_lock
def test_staged_values_that_are_never_used_are_deleted(site, monkeypatch):
    fleet = site.fleet
    interrupt(fleet, monkeypatch, write_file(), is_published=False)
    apply(fleet, write_file(release=BAD_RELEASE), "--yes", code=ServiceError.exit_code)
    apply(fleet, write_file(OLD), "--yes")
    assert len(site.list_staged()) == 2

    monkeypatch.setattr(certificate_authority, "UNDECLARED_KEPT_S", 30)
    fleet.until("they are deleted", lambda: not site.list_staged(), within_s=120)
    site.assert_unchanged()
    site.assert_settled(write_file(OLD))


def test_an_authority_that_fails_changes_nothing(site):
    apply(site.fleet, write_file(BROKEN, 2), "--yes", code=UnavailableError.exit_code)
    assert site.list_staged() == []
    site.assert_settled(write_file(OLD))


@with_and_without_lock
def test_another_host_switches_while_the_one_that_has_staged_is_off(site, monkeypatch):
    h1, h2 = site.fleet.hosts
    interrupt(site.fleet, monkeypatch, write_file(), is_published=True)
    site.fleet.wait(2)
    h1.power_off()

    site.until_served(NEW, hosts=[h2])
    h1.power_on()
    site.until_served(NEW)
    site.assert_settled(write_file())


@with_and_without_lock
def test_the_proxy_can_move_to_a_new_host_with_the_switch(site, monkeypatch):
    h3 = add_host(site.fleet)
    text = write_file(hosts=["h3"], idle=["h1", "h2"])

    interrupt(site.fleet, monkeypatch, text, is_published=True)

    site.until_served(NEW, hosts=[h3])


def test_a_listed_host_gets_the_proxy_although_the_revision_comes_late(site, monkeypatch):
    h3 = add_host(site.fleet)
    apply(site.fleet, write_file(OLD, idle=["h3"]), "--yes")
    stage_configs = executor.stage_configs

    def stage_late(*arguments):
        site.fleet.wait(30)
        stage_configs(*arguments)

    monkeypatch.setattr(executor, "stage_configs", stage_late)
    interrupt(site.fleet, monkeypatch, write_file(hosts=["h1", "h2", "h3"]), is_published=True)

    site.until_served(NEW, hosts=[h3])


def test_the_revert_of_a_failed_switch_keeps_an_authority_that_no_file_has_named(site):
    apply(site.fleet, write_file(ca=""), "--yes")
    by_hand = "https://other.test/directory"
    run(site.host, "certificate", "authority", PROXY_GROUP, by_hand, "--agree-tos")
    apply(site.fleet, write_file(release=BAD_RELEASE), "--yes", code=ServiceError.exit_code)

    apply(site.fleet, write_file(ca=""), "--yes")

    assert site.read_authority() == by_hand


def test_a_switch_from_before_the_lock_is_staged_again(site, people):
    fleet = site.fleet
    apply(fleet, write_file(release=BAD_RELEASE), "--yes", code=ServiceError.exit_code)
    lock(site.host, people)
    fleet.until("it is deleted", lambda: not site.list_staged(), within_s=120)

    apply(fleet, write_file(release=2), "--yes")
    assert site.list_served() == {NEW}


@pytest.mark.parametrize("site", ["locked"], indirect=True)
def test_the_signature_covers_only_the_staged_authority(site):
    apply(site.fleet, write_file(release=BAD_RELEASE), "--yes", "--wait=0")
    internals, key = site.host.internals, documents.authority_key(PROXY_GROUP)
    switch = staging.load(internals, PROXY_GROUP, *site.list_staged())

    async def write_other_authority():
        with building_on(switch.approval):
            await internals.ring.put(key, documents.Authority(directory=BROKEN).body(), expect=None)

    with pytest.raises(DeniedError):
        site.host._run(write_other_authority())


def test_a_staged_account_that_no_reader_has_made_is_not_used(site):
    apply(site.fleet, write_file(), "--yes", "--wait=0")
    ring, name = site.host.internals.ring, documents.name_staged_secret(*site.list_staged())
    fields = json.loads(sealed.read(ring.records, ring.identity.key, f"{PROXY_GROUP}/{name}"))
    readers = sealed.get_stored_secret(ring.records, PROXY_GROUP, name).readers
    forged = sealed.seal(PROXY_GROUP, name, json.dumps(fields | {"fields": {"seed": "0"}}), readers)
    key = sealed.record_key(PROXY_GROUP, name)
    site.host._run(ring.put(key, forged.encode_body(), expect=None))

    site.fleet.wait(60)

    site.assert_unchanged()
    assert "is no longer staged" in site.read_failing_status()
    apply(site.fleet, write_file(), "--yes")
    assert site.list_served() == {NEW}


def test_a_restricted_certificate_is_not_staged_but_renewed_by_its_hosts(site):
    run(site.host, "certificate", "hosts", PROXY_GROUP, SHOP, "--for=h1,h2")
    apply(site.fleet, write_file(), "--yes", "--wait=0")
    (secrets,) = staging.list_versions(site.host.internals, PROXY_GROUP).values()
    assert len(secrets) == 1
    site.until_served(NEW)


def test_a_switch_is_refused_while_a_host_cannot_follow_it(site, monkeypatch):
    monkeypatch.setattr(
        publisher, "read_report", lambda *_: SimpleNamespace(format=UNVERSIONED_FORMAT)
    )
    refuse(site.fleet, write_file(), ConflictError.exit_code, "--yes")
