"""Tests for `stead certificate` and the `CertificateKeeper` that orders and installs certificates.

The supervisor and the certificate authority (CA) are simulated. `authority.data` is the web
service's data directory, where the certificate files are written. The service appends "hup" to its
`notes` file when it is reloaded. The CA's nth order yields the certificate "chain n".

`code` is the expected exit code: 2 (usage), 3 (invalid input), 4 (untrusted), 5 (not found),
6 (conflict), 7 (unavailable) or 8 (denied).
"""

from __future__ import annotations

import ssl
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from steadlib.errors import FormatError
from supervisor.base import clock
from supervisor.certificates import renewal_info, replacement
from supervisor.certificates.core.documents import ACCOUNT_SECRET
from supervisor.certificates.keeper import CertificateKeeper
from supervisor.certificates.messages import ListCertificates
from supervisor.certificates.pem import new_key
from supervisor.features.doctor import doctor_probes
from supervisor.gossip.keys.identity import MemberKey
from supervisor.model.secrets import sealed
from tests.support.certificates.fake_authority import (
    DAY,
    DNS_ERROR,
    NAME,
    TOKEN,
    FakeAuthority,
    run_certificate_cli,
)
from tests.support.certificates.self_signed import certificate_for
from tests.support.supervisor.real_supervisor import (
    DEFAULT_TOML,
    RECONFIGURE,
    SERVICE_TOML,
    install_package,
)
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated


@pytest.fixture
def root(tmp_path: Path) -> Root:
    root = Root(tmp_path)
    install_package(root, "t/web/1.0/20260101000000", files={"hooks/reconfigure": RECONFIGURE})
    return root


@pytest.fixture
def authority(root: Root) -> FakeAuthority:
    return FakeAuthority(root)


@pytest.fixture
def host(root: Root, authority: FakeAuthority) -> Iterator[SimulatedSupervisor]:
    with simulated(
        root, in_ring=True, parts=[lambda host: CertificateKeeper(host, authority.begin)]
    ) as host:
        host.load("t/web")
        yield host


def test_certificate_is_written_to_the_service_data_directory(
    host: SimulatedSupervisor, authority: FakeAuthority
) -> None:
    output = run_certificate_cli(host, "add", "web", NAME, code=5)
    assert "is not configured, so no host can request" in output
    assert "stead certificate authority web.default letsencrypt --agree-tos" in output
    assert authority.orders == []
    assert "requires you to accept" in run_certificate_cli(
        host, "authority", "web", "letsencrypt", code=2
    )
    run_certificate_cli(
        host,
        "authority",
        "web",
        "https://ca.example.com/dir",
        "--agree-tos",
        "--email",
        "ops@example.com",
    )
    output = run_certificate_cli(host, "add", "web", NAME)
    assert "renews automatically" in output
    assert authority.served_challenge == "answer"
    host.until(
        "the certificate files exist",
        (authority.data / "certificates" / NAME / "fullchain.pem").exists,
    )
    for file, text in (("fullchain.pem", "chain 1"), ("privkey.pem", "private")):
        path = authority.data / "certificates" / NAME / file
        assert (path.read_text(), path.stat().st_mode & 0o777) == (text, 0o600)
    host.until(
        "the service is reconfigured", lambda: "hup first" in (authority.data / "notes").read_text()
    )
    host.until(
        "the challenge response is deleted",
        lambda: not (authority.data / "challenges" / TOKEN).exists(),
    )
    assert [order["account"] for order in authority.orders] == [{}]
    assert "private" not in host.log()


@pytest.fixture
def host_with_ca(host: SimulatedSupervisor) -> SimulatedSupervisor:
    run_certificate_cli(host, "authority", "web", "https://ca.example.com/dir", "--agree-tos")
    return host


RATE_LIMIT_ERROR = {
    "type": "rateLimited",
    "detail": "too many certificates",
    "step": "order",
    "retry_after": "7200",
    "date": "",
}


def test_error_reports_the_fix_and_the_next_attempt(
    host_with_ca: SimulatedSupervisor, authority: FakeAuthority
) -> None:
    host = host_with_ca
    authority.errors = [DNS_ERROR]
    output = run_certificate_cli(host, "add", "web", NAME, code=7)
    assert f"{NAME} does not resolve in DNS: NXDOMAIN; next attempt after " in output
    assert (
        f"next: point {NAME} to the hosts of web.default, then stead certificate renew web.default "
        f"{NAME}" in output
    )
    assert f"{NAME} does not resolve in DNS" in run_certificate_cli(host, "list")
    ((name, description, _),) = doctor_probes.find_certificate_problems(
        ListCertificates.read_reply(host.send_command("certificate list"))
    )
    assert (name, description) == (
        NAME,
        (
            f"has not been issued, and the last request failed: {NAME} does not resolve in DNS: "
            "NXDOMAIN"
        ),
    )
    assert "renews automatically" in run_certificate_cli(host, "renew", "web", NAME)
    assert len(authority.orders) == 2


def test_no_order_is_placed_before_retry_after(
    host_with_ca: SimulatedSupervisor, authority: FakeAuthority
) -> None:
    host = host_with_ca
    authority.errors = [RATE_LIMIT_ERROR]
    assert "the CA's rate limit was reached: too many certificates" in run_certificate_cli(
        host, "add", "web", NAME, code=7
    )
    assert "the CA is rate-limiting requests until" in run_certificate_cli(
        host, "renew", "web", NAME, code=6
    )
    host.wait(60)
    assert len(authority.orders) == 1


def test_nothing_is_repeated_after_a_restart_of_the_supervisor(
    host_with_ca: SimulatedSupervisor, authority: FakeAuthority
) -> None:
    host = host_with_ca
    run_certificate_cli(host, "add", "web", NAME)
    notes = authority.data / "notes"
    host.until("the service is reconfigured", lambda: "hup" in notes.read_text())
    host.kill_supervisor()
    host.wait(60)
    assert len(authority.orders) == 1
    assert notes.read_text().count("hup") == 1


def test_order_interrupted_by_a_supervisor_crash_is_retried(
    host_with_ca: SimulatedSupervisor, authority: FakeAuthority
) -> None:
    host, authority.hangs = host_with_ca, True
    run_certificate_cli(host, "add", "web", NAME, "--wait", "10", code=7)
    assert len(authority.orders) == 1
    with host.without_supervisor():
        authority.hangs = False
    host.until(
        "the certificate is issued", (authority.data / "certificates" / NAME / "privkey.pem").exists
    )
    assert len(authority.orders) == 2


@pytest.mark.parametrize("error", [ConnectionResetError("Connection lost"), KeyError("planted")])
def test_unexpected_error_is_retried_with_backoff(
    host_with_ca: SimulatedSupervisor,
    authority: FakeAuthority,
    monkeypatch: pytest.MonkeyPatch,
    error: Exception,
) -> None:
    async def raise_error() -> None:
        raise error

    monkeypatch.setattr(authority, "confirm_challenges", raise_error)
    assert "this host cannot request a certificate" in run_certificate_cli(
        host_with_ca, "add", "web", NAME, code=7
    )
    host_with_ca.wait(600)
    # The order is retried, but only a few times in ten minutes.
    assert 2 <= len(authority.orders) <= 6


@pytest.mark.slow
def test_repeated_crashes_during_an_order_back_off(
    host_with_ca: SimulatedSupervisor, authority: FakeAuthority
) -> None:
    host, authority.hangs = host_with_ca, True
    run_certificate_cli(host, "add", "web", NAME, "--wait", "10", code=7)
    for _ in range(10):
        host.kill_supervisor()
        host.wait(30)
    assert 2 <= len(authority.orders) <= 4


def test_certificate_is_written_once_its_directory_can_be_created(
    host_with_ca: SimulatedSupervisor, authority: FakeAuthority
) -> None:
    directory = authority.data / "certificates"
    directory.write_text("a file is in the way")
    run_certificate_cli(host_with_ca, "add", "web", NAME, "--wait", "60")
    host_with_ca.wait(10)
    assert str(directory) in host_with_ca.log()
    assert "internal error" not in host_with_ca.log()
    directory.unlink()
    host_with_ca.until("the certificate is written", (directory / NAME / "fullchain.pem").exists)


def test_removed_certificates_are_deleted_with_their_keys(
    host_with_ca: SimulatedSupervisor, authority: FakeAuthority
) -> None:
    host, directory = host_with_ca, authority.data / "certificates"
    run_certificate_cli(host, "add", "web", NAME, "other.example.com")
    host.until(
        "both certificates are installed", lambda: len(list(directory.glob("*/privkey.pem"))) == 2
    )
    run_certificate_cli(host, "remove", "web", NAME)
    host.until(
        "the first certificate is deleted",
        lambda: (
            [path.parent.name for path in directory.glob("*/*.pem")] == ["other.example.com"] * 2
        ),
    )
    run_certificate_cli(host, "remove", "web", "other.example.com")
    host.until("the last certificate is deleted", lambda: not list(directory.glob("*/*.pem")))
    assert "no group has certificates" in run_certificate_cli(host, "list")
    assert "does not exist in web.default" in run_certificate_cli(
        host, "renew", "web", NAME, code=5
    )


def test_forged_account_does_not_grant_access_to_the_next_private_key(
    host_with_ca: SimulatedSupervisor, authority: FakeAuthority
) -> None:
    """Any member can overwrite the account secret, because encrypting it needs only public keys."""
    host, stranger = host_with_ca, MemberKey(b"s" * 32)
    run_certificate_cli(host, "add", "web", NAME)
    ring, group = host._host.result().ring, "web.default"
    planted = sealed.seal(
        group, ACCOUNT_SECRET, "{}", [ring.identity.key.public_key, stranger.public_key]
    )
    host._run(
        ring.put(sealed.record_key(group, ACCOUNT_SECRET), planted.encode_body(), expect=None)
    )
    output = run_certificate_cli(host, "renew", "web", NAME, "--wait", "20")
    assert "was replaced by a host that could not read the previous account" in output
    assert "stead certificate authority web.default ADDRESS --for HOST,HOST" in host.log()
    assert len(authority.orders) == 1
    assert "was replaced by a host" in run_certificate_cli(
        host, "authority", "web", "https://ca.example.com/dir", "--agree-tos", code=8
    )
    # The operator recovers by naming the hosts that may read the new account.
    member_id = ring.identity.key.id.hex()
    run_certificate_cli(
        host, "authority", "web", "https://ca.example.com/dir", "--agree-tos", "--for", member_id
    )
    host.until(
        "the certificate is renewed",
        lambda: (
            len(authority.orders) == 2
            and "renews automatically" in run_certificate_cli(host, "list")
        ),
    )
    stored = sealed.get_stored_secret(ring.records, group, f"certificate.{NAME}")
    assert stored is not None
    assert list(stored.readers) == [ring.identity.key.public_key]


def test_a_host_that_was_down_deletes_the_last_certificate_too(
    host_with_ca: SimulatedSupervisor, authority: FakeAuthority
) -> None:
    host, key = host_with_ca, authority.data / "certificates" / NAME / "privkey.pem"
    run_certificate_cli(host, "add", "web", NAME)
    host.until("the certificate is installed", key.exists)
    run_certificate_cli(host, "remove", "web", NAME)
    host.kill_supervisor()
    host.until("the key is deleted", lambda: not key.exists())


def test_changing_the_ca_suggests_the_renew_command(
    host_with_ca: SimulatedSupervisor, authority: FakeAuthority
) -> None:
    host = host_with_ca
    run_certificate_cli(host, "add", "web", NAME)
    output = run_certificate_cli(host, "authority", "web", "letsencrypt", "--agree-tos")
    assert f"stead certificate renew web.default {NAME}" in output
    assert "stead certificate renew" not in run_certificate_cli(
        host, "authority", "web", "letsencrypt", "--agree-tos"
    )


def test_the_authority_changes_only_after_it_has_issued_every_certificate(
    host_with_ca: SimulatedSupervisor, authority: FakeAuthority, monkeypatch: pytest.MonkeyPatch
) -> None:
    host, other, new = host_with_ca, "other.example.com", "https://new.example.com/dir"
    monkeypatch.setattr(replacement, "begin_order", authority.begin)
    change = ("authority", "web", new, "--agree-tos", f"--renew={NAME}", f"--renew={other}")

    def capture_state() -> tuple[Any, ...]:
        host.wait(10)
        chains = sorted(
            path.read_text() for path in authority.data.glob("certificates/*/fullchain.pem")
        )
        secrets = host.send_command("ring records", prefix="group/web.default/secret/")["rows"]
        return (
            chains,
            host.send_command("certificate list", group="web.default"),
            [(row["key"], row["version"]) for row in secrets],
        )

    run_certificate_cli(host, "add", "web", NAME, other)
    before = capture_state()
    # Order 3 succeeds but order 4 fails, so nothing changes.
    authority.errors = [None, DNS_ERROR]
    assert "NXDOMAIN; the previous CA and its certificates remain in use" in run_certificate_cli(
        host, *change, code=7
    )
    assert capture_state() == before

    # The second attempt succeeds with orders 5 and 6.
    assert "stead certificate renew" not in run_certificate_cli(host, *change)
    chains, listing, _ = capture_state()
    assert chains == ["chain 5", "chain 6"]
    assert {listing["authority"]["directory"], *(row["authority"] for row in listing["rows"])} == {
        new
    }
    run_certificate_cli(host, "renew", "web", NAME)
    # Order 5 creates an account at the new CA, and later orders reuse its URI.
    assert [(order["directory"], "uri" in order["account"]) for order in authority.orders[4:]] == [
        (new, False),
        (new, True),
        (new, True),
    ]
    assert "not confirmed ready" not in host.log()


def test_a_certificate_is_renewed_early_when_the_authority_suggests_it(
    host_with_ca: SimulatedSupervisor, authority: FakeAuthority, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(renewal_info, "POLL_S", 30.0)
    monkeypatch.setattr(renewal_info, "POLL_MIN_S", 30.0)
    host, authority.renew_at = host_with_ca, clock.wall() + DAY
    run_certificate_cli(host, "add", "web", NAME)
    host.wait(50)
    assert (authority.polls, len(authority.orders)) == (["chain 1"], 1)
    authority.renew_at = clock.wall() - 3600
    host.until(
        "the certificate is renewed",
        lambda: (authority.data / "certificates" / NAME / "fullchain.pem").read_text() == "chain 2",
    )


@pytest.mark.slow
def test_certificate_without_a_ca_is_listed_as_overdue_and_then_expired(
    host_with_ca: SimulatedSupervisor, authority: FakeAuthority
) -> None:
    host, authority.term_s = host_with_ca, 600.0
    run_certificate_cli(host, "add", "web", NAME)
    run_certificate_cli(host, "authority", "web", "none")
    host.wait(540)
    assert "is overdue for renewal: no certificate authority is configured" in run_certificate_cli(
        host, "list"
    )
    host.wait(100)
    assert "has expired: no certificate authority is configured" in run_certificate_cli(
        host, "list"
    )


def test_operator_can_upload_a_certificate(
    host: SimulatedSupervisor, authority: FakeAuthority, tmp_path: Path
) -> None:
    key, other = new_key(), new_key()
    (tmp_path / "key").write_bytes(key)
    (tmp_path / "other").write_bytes(other)
    (tmp_path / "chain").write_bytes(certificate_for("*.example.com", key=key))
    upload_options = ("--chain", str(tmp_path / "chain"), "--key")
    assert "does not match the certificate" in run_certificate_cli(
        host, "add", "web", "*.example.com", *upload_options, str(tmp_path / "other"), code=4
    )
    assert "it covers *.example.com" in run_certificate_cli(
        host, "add", "web", "www.example.org", *upload_options, str(tmp_path / "key"), code=4
    )
    assert "Test authority" in run_certificate_cli(
        host, "add", "web", "*.example.com", *upload_options, str(tmp_path / "key")
    )
    stored = authority.data / "certificates" / "_.example.com"
    host.until("the certificate is installed", (stored / "privkey.pem").exists)
    assert (stored / "privkey.pem").read_bytes() == key
    run_certificate_cli(host, "authority", "web", "https://ca.example.com/dir", "--agree-tos")
    assert "was uploaded by an operator" in run_certificate_cli(
        host, "renew", "web", "*.example.com", code=6
    )
    assert authority.orders == []


@pytest.mark.slow
def test_pending_order_does_not_overwrite_an_uploaded_certificate(
    host_with_ca: SimulatedSupervisor, authority: FakeAuthority, tmp_path: Path
) -> None:
    host, key, authority.late_s = host_with_ca, new_key(), 30.0
    (tmp_path / "key").write_bytes(key)
    (tmp_path / "chain").write_bytes(certificate_for(NAME, key=key))
    run_certificate_cli(
        host, "add", "web", NAME, "--wait", "75", code=7
    )  # By now, validation has been requested.
    run_certificate_cli(
        host, "add", "web", NAME, "--chain", str(tmp_path / "chain"), "--key", str(tmp_path / "key")
    )
    host.wait(200)
    assert len(authority.orders) == 1
    assert (authority.data / "certificates" / NAME / "privkey.pem").read_bytes() == key
    assert "uploaded by an operator" in run_certificate_cli(host, "list")


def test_internal_ca_issues_a_valid_certificate(root: Root, tmp_path: Path) -> None:
    """This test uses the real issuing process instead of the fake CA."""
    with simulated(root, in_ring=True, parts=[CertificateKeeper]) as host:
        host.load("t/web")
        assert "stead certificate root web.default" in run_certificate_cli(
            host, "authority", "web", "internal"
        )
        assert "is already the internal CA" in run_certificate_cli(
            host, "authority", "web", "internal", code=6
        )
        assert "Stead web" in run_certificate_cli(host, "add", "web", "*.shop.internal")
        (tmp_path / "root.pem").write_text(run_certificate_cli(host, "root", "web"))
        directory = root.path / "svc" / "web" / "data" / "certificates" / "_.shop.internal"
        host.until("the certificate is installed", (directory / "privkey.pem").exists)
    server, client = (
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER),
        ssl.create_default_context(cafile=tmp_path / "root.pem"),
    )
    client.verify_flags |= ssl.VERIFY_X509_STRICT  # This is the default since Python 3.13.
    server.load_cert_chain(directory / "fullchain.pem", directory / "privkey.pem")
    assert perform_handshake(server, client, "www.shop.internal")
    with pytest.raises(ssl.SSLCertVerificationError):
        perform_handshake(server, client, "www.shop.example")


def perform_handshake(server: ssl.SSLContext, client: ssl.SSLContext, name: str) -> bool:
    """Perform a TLS handshake in memory and return whether it completed.

    Raise SSLCertVerificationError if the client rejects the certificate.
    """
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client_side, server_side = (
        client.wrap_bio(down, up, server_hostname=name),
        server.wrap_bio(up, down, server_side=True),
    )
    for _ in range(5):
        for side in (client_side, server_side):
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    return client_side.version() == server_side.version() == "TLSv1.3"


@pytest.mark.slow
def test_reverse_proxy_gets_certificates_for_the_domains_of_all_services(
    root: Root, authority: FakeAuthority
) -> None:
    """This applies while a service uses the domain, unless an operator removed the certificate."""
    install_package(
        root, "t/web/1.0/20260101000000", files={"service.toml": f"routes = true\n{SERVICE_TOML}"}
    )
    install_package(
        root,
        "t/shop/1.0/20260101000000",
        files={"default.toml": f"port = 8080\n{DEFAULT_TOML}"},
        metafiles={"EXPORTS": "port=port\n"},
    )
    with simulated(
        root, in_ring=True, parts=[lambda host: CertificateKeeper(host, authority.begin)]
    ) as host:
        host.load("t/web")
        host.load("t/shop")
        assert (
            host.stead(
                "config", "apply", "shop", "web.domains=shop.example.org,*.example.org"
            ).returncode
            == 0
        )
        host.wait(20)
        assert authority.orders == [], "no operator has chosen an authority"
        run_certificate_cli(host, "authority", "web", "https://ca.example.com/dir", "--agree-tos")
        host.until(
            "the certificate is installed",
            lambda: "renews automatically" in run_certificate_cli(host, "list"),
        )
        host.wait(20)
        assert [order["name"] for order in authority.orders] == ["shop.example.org"]
        assert host.stead("config", "apply", "shop", "--unset", "web").returncode == 0
        assert "no service uses this domain" in run_certificate_cli(host, "list")
        # `stead up` writes an empty list.
        for domains, is_routed in (('["shop.example.org"]', True), ("[]", False)):
            assert (
                host.stead("config", "apply", "shop", stdin=f"web.domains = {domains}").returncode
                == 0
            )
            assert host.send_command("certificate list")["rows"][0]["in_use"] is is_routed
        run_certificate_cli(host, "remove", "web", "shop.example.org")
        assert host.stead("config", "apply", "shop", "web.domains=shop.example.org").returncode == 0
        host.wait(20)
        assert len(authority.orders) == 1


def test_certificate_can_be_added_before_the_web_server_runs(
    root: Root, authority: FakeAuthority
) -> None:
    with simulated(
        root, in_ring=True, parts=[lambda host: CertificateKeeper(host, authority.begin)]
    ) as host:
        run_certificate_cli(host, "authority", "web", "https://ca.example.com/dir", "--agree-tos")
        assert (
            "no host runs web.default, so no host can request the certificate"
            in run_certificate_cli(host, "add", "web", NAME, "--wait", "5")
        )
        host.load("t/web")
        host.until(
            "the certificate is issued",
            lambda: "renews automatically" in run_certificate_cli(host, "list"),
        )


def test_config_secret_cannot_overwrite_certificate_secrets(
    host_with_ca: SimulatedSupervisor,
) -> None:
    host = host_with_ca
    run_certificate_cli(host, "add", "web", NAME)
    for key, command in (
        (f"certificate.{NAME}", f"add web.default {NAME} --chain"),
        (ACCOUNT_SECRET, "authority"),
        ("certificate-dns", "dns"),
    ):
        result = host.stead("config", "apply", "--secret", "web", key, stdin="other text")
        assert result.returncode == 6, result.stderr
        assert f"next: stead certificate {command}" in result.stderr
    assert "renews automatically" in run_certificate_cli(host, "renew", "web", NAME)
    assert (
        host.stead(
            "config",
            "apply",
            "--secret",
            "web",
            "certificate.tls.key",
            stdin="no domain of the group",
        ).returncode
        == 0
    )


def test_conflicting_config_secret_is_reported_and_kept(
    host_with_ca: SimulatedSupervisor, authority: FakeAuthority
) -> None:
    """The secret may predate the certificate or come from an older version, and may be in use."""
    host, key = host_with_ca, f"certificate.{NAME}"
    assert host.stead("config", "apply", "--secret", "web", key, stdin="other text").returncode == 0
    forget = f"stead config secret-readers web.default --forget {key}"
    for command in ("add", "renew"):
        assert f"next: {forget}" in run_certificate_cli(host, command, "web", NAME, code=6)
    assert (
        f"cannot be renewed: secret {key} of web.default contains a value that is not a "
        "certificate" in run_certificate_cli(host, "list")
    )
    ((_, description, advice),) = doctor_probes.find_certificate_problems(
        ListCertificates.read_reply(host.send_command("certificate list"))
    )
    assert "contains a value that is not" in description
    assert forget in advice
    assert authority.orders == []
    assert host.stead(*forget.split()[1:]).returncode == 0
    host.until(
        "the certificate is issued", (authority.data / "certificates" / NAME / "privkey.pem").exists
    )


@pytest.mark.parametrize(
    ("args", "settings"),
    [
        (["cloudflare"], {"provider": "cloudflare", "token": "t" * 40}),
        (["aws-route53:Z0123"], {"provider": "aws-route53", "zone": "Z0123"}),
        (["exec:/usr/local/bin/dns"], {"provider": "exec", "program": "/usr/local/bin/dns"}),
    ],
)
def test_the_dns_provider_reaches_the_order(
    host_with_ca: SimulatedSupervisor, authority: FakeAuthority, args: list[str], settings: Any
) -> None:
    host = host_with_ca
    assert "stead certificate dns web.default PROVIDER" in run_certificate_cli(
        host, "add", "web", "*.example.com", code=2
    )
    result = host.stead("certificate", "dns", "web", *args, stdin=f"{'t' * 40}\n")
    assert result.returncode == 0, result.stderr
    assert ("--allow-dns-program /usr/local/bin/dns" in result.stdout + result.stderr) is (
        "program" in settings
    )
    run_certificate_cli(host, "add", "web", "*.example.com")
    assert [(order["dns"], order["dns_programs"]) for order in authority.orders] == [(settings, [])]
    assert "t" * 40 not in result.stdout + result.stderr + host.log()


def test_a_host_passes_on_the_dns_programs_that_it_allows(
    root: Root, authority: FakeAuthority
) -> None:
    with simulated(
        root,
        in_ring=True,
        parts=[lambda host: CertificateKeeper(host, authority.begin)],
        dns_programs=("/bin/dns",),
    ) as host:
        host.load("t/web")
        run_certificate_cli(host, "authority", "web", "https://ca.example.com/dir", "--agree-tos")
        assert "aws-route53" in run_certificate_cli(host, "dns", "web", "route53", code=2)
        assert "does not accept --key" in run_certificate_cli(
            host, "dns", "web", "exec:/bin/dns", "--key", "-", code=2
        )
        run_certificate_cli(host, "dns", "web", "exec:/bin/dns")
        authority.errors = [
            {
                "type": "update",
                "detail": "the cause",
                "next": "the remedy",
                "retry_after": "",
                "date": "",
            }
        ]
        assert "next: the remedy, then stead certificate renew" in run_certificate_cli(
            host, "add", "web", "*.example.com", code=7
        )
        assert authority.orders[0]["dns_programs"] == ["/bin/dns"]


def test_an_account_binding_reaches_the_order_and_stays_with_the_account(
    host: SimulatedSupervisor, authority: FakeAuthority, tmp_path: Path
) -> None:
    """An external account binding (EAB) needs both options, and a file with only the key."""
    key, file = "c2VjcmV0IG9mIHRoZSB0ZXN0cw", tmp_path / "eab.key"
    binding = ("--agree-tos", "--eab-kid", "kid-1", "--eab-key", str(file))
    assert "--eab-kid ID --eab-key FILE" in run_certificate_cli(
        host, "authority", "web", "zerossl", "--agree-tos", code=2
    )
    assert "--eab-kid ID --eab-key FILE" in run_certificate_cli(
        host, "authority", "web", "letsencrypt", *binding[:3], code=2
    )
    file.write_text(f"key: {key}")
    assert key not in run_certificate_cli(host, "authority", "web", "zerossl", *binding, code=3)
    file.write_text(f"{key}\r\n")
    run_certificate_cli(host, "authority", "web", "zerossl", *binding)
    run_certificate_cli(host, "add", "web", NAME, "other.example.com")
    assert [order["account"]["binding"] for order in authority.orders] == [
        {"kid": "kid-1", "key": key}
    ] * 2
    assert key not in host.log()


def test_other_domains_wait_until_the_binding_has_created_the_account(
    host: SimulatedSupervisor, authority: FakeAuthority, tmp_path: Path
) -> None:
    """Otherwise two hosts could use the external account binding concurrently."""
    (tmp_path / "eab.key").write_text("c2VjcmV0IG9mIHRoZSB0ZXN0cw")
    run_certificate_cli(
        host,
        "authority",
        "web",
        "google",
        "--agree-tos",
        "--eab-kid",
        "kid-1",
        "--eab-key",
        str(tmp_path / "eab.key"),
    )
    authority.hangs = True
    host.stead("certificate", "add", "web", NAME, "a.example.com", "b.example.com")
    host.kill_supervisor()  # The claim on the request remains, as if another host held it.
    host.wait(20)
    assert {order["name"] for order in authority.orders} == {"a.example.com"}


def test_account_secret_cannot_be_deleted_while_in_use(host_with_ca: SimulatedSupervisor) -> None:
    forget = ("config", "secret-readers", "web.default", "--forget", ACCOUNT_SECRET)
    assert (
        "next: stead certificate authority web.default none" in host_with_ca.stead(*forget).stderr
    )
    run_certificate_cli(host_with_ca, "authority", "web", "none")
    assert host_with_ca.stead(*forget).returncode == 0


def test_incomplete_request_is_rejected_instead_of_matching_another_variant(
    host_with_ca: SimulatedSupervisor, authority: FakeAuthority
) -> None:
    host = host_with_ca
    with pytest.raises(FormatError):
        host.send_command(
            "certificate authority", group="web", directory="https://other.example.com/dir"
        )
    with pytest.raises(FormatError):
        host.send_command("certificate add", group="web", names=[NAME], body=b"without a key")
    assert (
        host.send_command("certificate list", group="web")["authority"]["directory"]
        == "https://ca.example.com/dir"
    )
    assert authority.orders == []
