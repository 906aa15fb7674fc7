"""Test that only the hosts of an isolated project can read its TLS keys.

The projects are applied to a simulated ring (cluster).
A restriction limits a domain's key to certain hosts. Unless a test says otherwise, the
project `shop` is isolated and runs on h1 and h2, and `blog` is not isolated and runs on h2 and h3.
"""

import json
from types import SimpleNamespace

import pytest

from steadlib.errors import ConflictError, DeniedError
from supervisor.certificates import replacement
from supervisor.certificates.certificate_watch import check_certificates
from supervisor.certificates.keeper import CertificateKeeper
from supervisor.certificates.pem import new_key
from supervisor.model.reverse_proxy import PROXY_GROUP, PROXY_PACKAGE
from supervisor.model.secrets import sealed
from tests.support.certificates.self_signed import certificate_for
from tests.support.ring.operator_keys import OperatorAccounts
from tests.support.sim.fleet.aws import SECRET_RULES
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.isolation import assuming_isolation
from tests.support.sim.fleet.owner_files import apply, build_file
from tests.support.sim.fleet.sites import serving_sites
from tests.support.sim.fleet.tls_ring import CA, Ring

pytestmark = [pytest.mark.simulation, pytest.mark.long]
SHOP, BLOG = "www.shop.test", "www.blog.test"


def deploy(name, hosts, *, domains=None, isolate=None, authority=CA, code=0):
    """Apply a project to the given hosts."""
    domains, isolate = (
        domains or (f"www.{name}.test",),
        name == "shop" if isolate is None else isolate,
    )
    text = build_file(
        name, hosts=" ".join(host.name for host in hosts), domain='", "'.join(domains)
    )
    text = text.replace('"none"', f'"{authority}"')
    text = text.replace("isolate = true", f"isolate = {str(isolate).lower()}")
    return apply(SimpleNamespace(hosts=hosts), name, text, code=code)


def list_secrets(host):
    return sealed.list_secret_names(host.internals.records, PROXY_GROUP)


def upload_wildcard(host, directory):
    """Upload a certificate for *.shop.test, and return the command."""
    key = new_key()
    (directory / "key").write_bytes(key)
    (directory / "chain").write_bytes(certificate_for("*.shop.test", key=key))
    files = (f"--chain={directory / 'chain'}", f"--key={directory / 'key'}")
    command = ("certificate", "add", PROXY_GROUP, "*.shop.test", *files)
    run(host, *command)
    return command


@pytest.fixture
def ring(tmp_path, monkeypatch):
    with simulated_fleet(tmp_path) as fleet, serving_sites(fleet), assuming_isolation():
        ring = Ring(fleet)
        monkeypatch.setattr(CertificateKeeper.__init__, "__defaults__", (ring.begin_order,))
        monkeypatch.setattr(replacement, "begin_order", ring.begin_order)
        fleet.publish("t/web/1")
        fleet.load(PROXY_PACKAGE)
        first, *_ = fleet.add_hosts(3)
        fleet.wait(5)
        run(first, "certificate", "authority", PROXY_GROUP, CA, "--agree-tos", "--for=h1,h2,h3")
        fleet.wait(2)
        yield ring


def test_only_the_projects_hosts_order_and_read_its_keys(ring):
    a, b, c = ring.fleet.hosts
    ring.lifetime_s = 360
    domains = tuple(f"{label}.shop.test" for label in ("www", "a", "b", "c"))
    deploy("shop", [a, b], domains=domains)
    deploy("blog", [b, c])
    # The shop has four domains and the blog has one. Their short lifetime forces a renewal.
    ring.fleet.until("all certificates are issued", lambda: len(ring.orders) == 5)
    ring.assert_key_holders(SHOP, a, b)
    ring.assert_key_holders(BLOG, a, b, c)
    # Every proxy serves the CA's challenge, even without access to the key.
    assert ring.challenged[SHOP] == ["h1", "h2", "h3"]

    ring.lifetime_s = 90 * 86_400
    ring.fleet.until("all certificates are renewed", lambda: len(ring.orders) == 10, within_s=1200)
    run(c, "certificate", "renew", PROXY_GROUP, SHOP)
    deploy("blog", [c])
    for domain in domains:
        ring.assert_key_holders(domain, a, b)
        assert "h3" not in ring.list_orders(domain)
    assert "not encrypted for this host" not in c.log()


def test_a_key_follows_the_projects_hosts_without_a_new_order(ring):
    a, b, c = ring.fleet.hosts
    deploy("shop", [a, b], isolate=False)
    deploy("blog", [b, c])
    ring.assert_key_holders(SHOP, a, b, c)
    deploy("shop", [a, b])
    ring.assert_key_holders(SHOP, a, b)

    d = ring.fleet.add_host()
    # A new host gets the key only once it belongs to the shop.
    deploy("blog", [b, c, d])
    ring.assert_key_holders(SHOP, a, b)
    deploy("shop", [a, b, d])
    ring.assert_key_holders(SHOP, a, b, d)

    deploy("shop", [a, d])
    ring.assert_key_holders(SHOP, a, d)
    ring.assert_key_holders(BLOG, a, b, c, d)
    assert not any(reference.name.endswith(SHOP) for reference in b.internals.secrets.values.values)
    assert len(ring.list_orders(SHOP)) == 1


def test_only_the_project_itself_replaces_the_keys_of_its_lost_hosts(ring):
    a, b, c = ring.fleet.hosts
    deploy("shop", [a])
    deploy("blog", [b, c])
    ring.assert_key_holders(SHOP, a)
    ring.fleet.lose_host(a)
    ring.fleet.wait(60)
    deploy("blog", [b, c])
    assert f"certificate.{SHOP}" in list_secrets(b)

    deploy("shop", [b])
    ring.fleet.wait(5)
    run(b, "certificate", "renew", PROXY_GROUP, SHOP)
    ring.assert_key_holders(SHOP, b)
    assert ring.list_orders(SHOP) == ["h1", "h2"]


def test_keys_stay_restricted_when_another_project_changes_the_ca(ring):
    a, b, c = ring.fleet.hosts
    deploy("shop", [a, b])
    deploy("blog", [b, c])
    ring.assert_key_holders(SHOP, a, b)
    # Each change of the CA adds one order to the initial one.
    for count, host in enumerate((c, b), 2):
        new_ca = f"https://{host.name}.test/directory"
        renewals = (f"--renew={SHOP}", f"--renew={BLOG}")
        run(host, "certificate", "authority", PROXY_GROUP, new_ca, "--agree-tos", *renewals)
        ring.assert_key_holders(SHOP, a, b)
        assert {row["issuer"] for row in c.send_command("certificate list")["rows"]} == {new_ca}
        assert len(ring.list_orders(SHOP)) == count
    assert "h3" not in ring.list_orders(SHOP)


def test_an_uploaded_wildcard_stays_with_the_project(ring, tmp_path):
    a, b, c = ring.fleet.hosts
    upload = upload_wildcard(a, tmp_path)
    deploy("shop", [a, b])
    ring.assert_key_holders("*.shop.test", a, b)
    run(c, *upload)
    assert c.stead(*upload, "--for=h1,h3").returncode == ConflictError.exit_code
    deploy("blog", [b, c], domains=("blog.shop.test",))
    ring.assert_key_holders("*.shop.test", a, b)

    # A new secret of the group does not inherit the readers of the newest certificate.
    run(a, "config", "apply", "--secret", PROXY_GROUP, "password", stdin="secret")
    ring.fleet.wait(5)
    assert ring.list_readers("password") == ["h1", "h2", "h3"]


def test_reader_rules_do_not_grant_access_to_a_restricted_key(ring, tmp_path):
    a, b, c = ring.fleet.hosts
    deploy("shop", [a, b])
    deploy("blog", [b, c])
    (tmp_path / "rules").write_text(SECRET_RULES)
    run(a, "config", "secret-readers", PROXY_GROUP, "--rules", str(tmp_path / "rules"))
    ring.assert_key_holders(SHOP, a, b)
    d = ring.fleet.add_host()
    ring.assert_key_holders(BLOG, a, b, c, d)
    ring.assert_key_holders(SHOP, a, b)


def test_host_that_cannot_read_the_acme_account_gets_no_restricted_key(ring):
    a, b, _ = ring.fleet.hosts
    # h4 joins after the CA was set up, so it cannot read the account.
    d = ring.fleet.add_host(load=False)
    ring.fleet.wait(5)
    run(d, "certificate", "hosts", PROXY_GROUP, SHOP, "--for=h1,h4")
    ring.fleet.wait(5)
    run(b, "certificate", "add", PROXY_GROUP, SHOP)
    ring.assert_key_holders(SHOP, a)
    for option in ("--all", "--for=h2"):
        result = b.stead("certificate", "hosts", PROXY_GROUP, SHOP, option)
        assert result.returncode == DeniedError.exit_code


def test_a_locked_ring_requires_an_operator_for_a_restriction(ring, tmp_path, monkeypatch):
    a, b, c = ring.fleet.hosts
    deploy("shop", [a, b], isolate=False)
    people = OperatorAccounts(tmp_path / "people", monkeypatch)
    ring.assert_key_holders(SHOP, a, b, c)
    run(a, "ring", "lock", people.write_file("ann", extra="permitted-hosts *"))
    ring.fleet.wait(10)
    run(a, "certificate", "hosts", PROXY_GROUP, SHOP, "--for=h1,h2")
    ring.assert_key_holders(SHOP, a, b)
    run(c, "certificate", "renew", PROXY_GROUP, SHOP)
    ring.assert_key_holders(SHOP, a, b)

    people.log_in("nobody")
    result = a.stead("certificate", "hosts", PROXY_GROUP, SHOP, "--all")
    assert result.returncode == DeniedError.exit_code
    listing = json.loads(run(c, "certificate", "hosts", PROXY_GROUP, SHOP, "--json"))
    assert listing["rows"][0]["members"] == sorted(host.internals.sys.member_id for host in (a, b))
    people.log_in("ann")
    run(a, "certificate", "hosts", PROXY_GROUP, SHOP, "--all")
    ring.assert_key_holders(SHOP, a, b, c)


def test_an_older_client_sees_no_restricted_secret(ring):
    a, b, c = ring.fleet.hosts
    deploy("shop", [a])
    deploy("blog", [b, c])
    ring.assert_key_holders(SHOP, a)
    # A plain request, as an older client sends it, omits what the current CLI lists below.
    rows = b.send_command("config secret-readers", group=PROXY_GROUP)["rows"]
    assert f"certificate.{BLOG}" in [row["key"] for row in rows]
    assert all(b.internals.sys.member_id in row["members"] for row in rows)
    rows = json.loads(run(b, "config", "secret-readers", PROXY_GROUP, "--json"))["rows"]
    assert {f"certificate.{SHOP}", f"tls-hosts.{SHOP}"} <= {row["key"] for row in rows}


@pytest.mark.parametrize("has_user", [True, False])
def test_an_uploaded_certificate_is_kept_until_its_readers_depart(ring, tmp_path, has_user):
    """`has_user` says whether a project uses the certificate. In secret names, `_` replaces `*`."""
    a, b, c = ring.fleet.hosts
    upload_wildcard(a, tmp_path)
    if has_user:
        deploy("shop", [a])
    else:
        run(a, "certificate", "hosts", PROXY_GROUP, "*.shop.test", "--for=h1")
    ring.assert_key_holders("*.shop.test", a)
    member_id = a.internals.sys.member_id
    a.power_off()
    ring.fleet.wait(60)
    options = {"domains": ("blog.shop.test",), "isolate": True}
    deploy("blog", [b, c], **options)
    deploy("blog", [b, c], authority="none", code=ConflictError.exit_code, **options)
    assert "certificate._.shop.test" in list_secrets(b)
    run(b, "ring", "depart", member_id)
    deploy("blog", [b, c], authority="none", **options)
    assert "certificate._.shop.test" not in list_secrets(b)


def test_other_hosts_report_a_certificate_that_no_allowed_host_renews(ring):
    a, b, _ = ring.fleet.hosts
    ring.lifetime_s = 360
    run(a, "certificate", "hosts", PROXY_GROUP, SHOP, "--for=h1")
    run(a, "certificate", "add", PROXY_GROUP, SHOP)
    ring.assert_key_holders(SHOP, a)
    a.send_command("unload", name="web-server")
    ring.fleet.wait(340)  # The certificate is about to expire.
    assert b.send_command("certificate list")["rows"][0]["warning"]
    assert [symptom.topic for symptom in check_certificates(b.internals)] == [SHOP]


def test_removing_a_certificate_removes_its_restriction(ring, tmp_path, monkeypatch):
    a, b, c = ring.fleet.hosts
    run(a, "certificate", "hosts", PROXY_GROUP, SHOP, "--for=h1")
    run(a, "certificate", "add", PROXY_GROUP, SHOP)
    ring.assert_key_holders(SHOP, a)
    run(
        a,
        "ring",
        "lock",
        OperatorAccounts(tmp_path / "people", monkeypatch).write_file(
            "ann", extra="permitted-hosts *"
        ),
    )
    ring.fleet.wait(10)
    run(b, "certificate", "remove", PROXY_GROUP, SHOP)
    ring.fleet.wait(5)
    run(b, "certificate", "add", PROXY_GROUP, SHOP)
    ring.assert_key_holders(SHOP, a, b, c)


def test_wildcard_key_stays_shared_if_another_service_serves_all_domains(ring, tmp_path):
    a, b, c = ring.fleet.hosts
    upload_wildcard(a, tmp_path)
    deploy("blog", [b, c], domains=("*",))
    ring.fleet.wait(5)
    deploy("shop", [a])
    ring.assert_key_holders("*.shop.test", a, b, c)
    ring.assert_key_holders(SHOP, a)
