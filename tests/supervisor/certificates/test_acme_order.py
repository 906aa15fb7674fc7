"""Tests for the ACME client process against Pebble, Let's Encrypt's test CA."""

from __future__ import annotations

import io
import json
import subprocess
import sys
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any

import pytest
from acme import client
from cryptography import x509

from supervisor.base import clock
from supervisor.certificates import acme_order
from supervisor.certificates.acme_order import AcmeSession
from supervisor.certificates.core.documents import parse_stored_certificate
from supervisor.certificates.core.order_messages import Account, OrderRequest
from supervisor.certificates.core.problems import build_problem
from supervisor.certificates.core.schedule import ProblemKind
from supervisor.certificates.dns_providers import visibility
from supervisor.certificates.dns_providers.table import read_key_file
from tests.support.certificates.fake_cloudflare import TOKEN, fake_cloudflare
from tests.support.certificates.name_server import (
    KEY_FILE,
    isolated_dns,
    name_server,
)
from tests.support.certificates.pebble import BINDING, Pebble, pebble
from tests.support.certificates.rate_limiter import RETRY_AFTER_S, rate_limiting_proxy

pytestmark = pytest.mark.network
NAME = "www.example.com"


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pebble]:
    with pebble(tmp_path_factory.mktemp("pebble")) as server:
        yield server


class QuietHandler(SimpleHTTPRequestHandler):
    def log_message(self, *_: Any) -> None: ...


@pytest.fixture
def site(authority: Pebble, tmp_path: Path) -> Iterator[Path]:
    """Serve a directory over HTTP at the address to which all test domains resolve."""
    with ThreadingHTTPServer(
        ("127.0.0.1", authority.http_port), partial(QuietHandler, directory=str(tmp_path))
    ) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield tmp_path
        server.shutdown()


def run_order(
    authority: Pebble,
    site: Path | None,
    name: str = NAME,
    *,
    trust: bool = True,
    dns: Mapping[str, Any] | None = None,
    **account: Any,
) -> dict[str, Any]:
    """Run the ACME client and return its merged JSON output.

    Challenge responses are written to `site`, or not published if `site` is None.
    """
    request = {
        "directory": authority.directory,
        "name": name,
        "email": "ops@example.com",
        "trust": str(authority.trust) if trust else "",
        "account": account,
        "dns": dns or {},
    }
    argv = [sys.executable, "-P", "-m", "supervisor.certificates.acme_order"]
    output: dict[str, Any] = {}
    with subprocess.Popen(
        argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        print(json.dumps(request), file=process.stdin, flush=True)
        for line in process.stdout:
            output |= json.loads(line)
            if "answers" in json.loads(line):
                for token, text in output["answers"].items() if site is not None else ():
                    folder = site / ".well-known" / "acme-challenge"
                    folder.mkdir(parents=True, exist_ok=True)
                    (folder / token).write_text(text)
                print(file=process.stdin, flush=True)
    assert process.returncode == 0
    return output


def test_certificate_is_issued_and_the_account_is_reused(authority: Pebble, site: Path) -> None:
    output = run_order(authority, site)
    stored = parse_stored_certificate(json.dumps(output["certificate"]))
    assert stored.chain.count("BEGIN CERTIFICATE") >= 2
    assert "Pebble" in stored.issuer
    assert stored.expires_at - stored.valid_from > 86_400
    second_order = run_order(authority, site, **output["account"])
    assert "account" not in second_order
    assert second_order["certificate"]["key"] != stored.key
    unknown = run_order(
        authority, site, key=output["account"]["key"], uri=output["account"]["uri"] + "0"
    )
    assert unknown["account"] == output["account"], (
        "the account should be recovered if the CA does not know its URL"
    )


def test_a_ca_in_the_trust_store_of_the_host_needs_no_trust_anchor(authority, site, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.trust))
    assert "certificate" in run_order(authority, site, trust=False)


def test_a_revoked_certificate_is_due_for_renewal_at_once(authority: Pebble, site: Path) -> None:
    output = run_order(authority, site)
    chain, account = output["certificate"]["chain"], output["account"]

    def fetch_renewal_info() -> dict[str, float]:
        query = {
            "directory": authority.directory,
            "trust": str(authority.trust),
            "account": {},
            "renewal_of": chain,
        }
        argv = [sys.executable, "-P", "-m", "supervisor.certificates.acme_order"]
        return json.loads(subprocess.check_output(argv, input=json.dumps(query), text=True))[
            "renewal"
        ]

    renewal = fetch_renewal_info()
    assert clock.wall() < renewal["at"] <= output["certificate"]["ends"]
    assert renewal["retry_s"] > 0
    network = AcmeSession(
        OrderRequest(
            directory=authority.directory,
            account=Account(**account),
            trust_anchor_path=str(authority.trust),
        )
    )._create_network(account["uri"])
    with network.session:
        acme = client.ClientV2(client.ClientV2.get_directory(authority.directory, network), network)
        acme.revoke(x509.load_pem_x509_certificate(chain.encode()), 0)
    assert fetch_renewal_info()["at"] <= clock.wall() + 3600


def test_a_request_is_repeated_while_its_nonce_is_rejected(tmp_path: Path) -> None:
    """Pebble rejects 50% of nonces. `answers` shows that an order reached its challenges."""
    with pebble(tmp_path, bad_nonces=50) as authority:
        assert all("answers" in run_order(authority, None) for _ in range(3))


def test_wildcard_is_validated_through_dns(authority: Pebble) -> None:
    with name_server(authority.text) as (server, address):
        output = run_order(authority, None, "*.example.com", dns=read_key_file(KEY_FILE, address))
        assert output["answers"] == {}
        assert "BEGIN CERTIFICATE" in output["certificate"]["chain"]
        assert server.texts == {}
        error = run_order(authority, None, "*.example.org", dns=read_key_file(KEY_FILE, address))[
            "error"
        ]
    assert error["type"] == "update"  # The DNS update failed.
    assert "has no zone for _acme-challenge.example.org" in error["detail"]


def test_validation_is_requested_only_after_the_record_is_visible(
    authority: Pebble, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The client runs in the test process, so that it uses the fake Cloudflare API and resolver."""

    def order_in_process() -> dict[str, Any]:
        request = {
            "directory": proxy.directory,
            "name": "*.example.com",
            "email": "",
            "trust": str(authority.trust),
            "account": {},
        }
        monkeypatch.setattr(
            sys,
            "stdin",
            io.StringIO(
                f"{json.dumps({**request, 'dns': {'provider': 'cloudflare', 'token': TOKEN}})}\n\n"
            ),
        )
        acme_order.main()
        return json.loads(capsys.readouterr().out.splitlines()[-1])

    with (
        isolated_dns(authority.text) as (server, _),
        fake_cloudflare(server.put) as api,
        rate_limiting_proxy(authority) as proxy,
    ):
        with monkeypatch.context() as changed:
            changed.setattr(visibility, "PROPAGATION_TIMEOUT_S", 0.0)
            # The name server hides the record from one query.
            server.late = 1
            assert "is still missing on 127.0.0.1" in order_in_process()["error"]["detail"]
        # A request to /chalZ asks Pebble to validate a challenge.
        assert not [path for path in proxy.paths if path.startswith("/chalZ")]
        assert "certificate" in order_in_process()
        assert [path for path in proxy.paths if path.startswith("/chalZ")]
        assert api.records == {}


def test_validation_and_trust_errors_are_explained(authority: Pebble, site: Path) -> None:
    def get_problem(name: str, **options: Any) -> tuple[ProblemKind, str]:
        error = run_order(authority, None, name, **options)["error"]
        problem = build_problem(error["type"], error["detail"], group="proxy.default", name=name)
        return problem.kind, problem.reason

    kind, reason = get_problem(NAME)
    assert (kind, reason.startswith(f"a different server responds at http://{NAME}")) == (
        ProblemKind.NAME,
        True,
    ), reason
    authority.fail_lookups("unknown.example.com")
    kind, reason = get_problem("unknown.example.com")
    assert (kind, reason.startswith("the CA cannot connect to http://unknown.example.com")) == (
        ProblemKind.NAME,
        True,
    ), reason
    kind, reason = get_problem(NAME, trust=False)
    assert (kind, reason.startswith("this host does not trust the CA")) == (
        ProblemKind.UNAVAILABLE,
        True,
    ), reason


def test_rate_limit_is_recognized_in_a_response_without_a_body(authority: Pebble) -> None:
    """The client requests nonces with HEAD."""
    with rate_limiting_proxy(authority) as proxy:
        proxy.limited = "/nonce-plz"
        error = run_order(replace(authority, directory=proxy.directory), None)["error"]
    problem = build_problem(
        error["type"],
        error["detail"],
        group="proxy.default",
        name=NAME,
        retry_after=error["retry_after"],
    )
    assert (problem.kind, problem.retry_after_s) == (ProblemKind.RATE_LIMIT, RETRY_AFTER_S), (
        problem.reason
    )
    assert proxy.paths == ["/dir", "/nonce-plz"]


def test_a_missing_or_wrong_account_binding_names_its_options(tmp_path: Path) -> None:
    with pebble(tmp_path, needs_binding=True) as authority:
        for account, message in (
            ({}, "requires an external account binding"),
            ({"binding": {**BINDING, "key": "A" * 64}}, "rejected the external account binding"),
        ):
            error = run_order(authority, None, **account)["error"]
            problem = build_problem(
                error["type"], error["detail"], group="proxy.default", name=NAME
            )
            assert message in problem.reason
            assert "--eab-kid ID --eab-key FILE" in problem.next_step


def test_disallowed_dns_program_fails_before_contacting_the_ca(
    authority: Pebble,
) -> None:
    with rate_limiting_proxy(authority) as proxy:
        stored = {"provider": "exec", "program": "/usr/local/bin/acme-dns"}
        error = run_order(
            replace(authority, directory=proxy.directory), None, "*.example.com", dns=stored
        )["error"]
    assert (error["type"], proxy.paths) == ("update", [])
    assert "stead sup run --allow-dns-program /usr/local/bin/acme-dns" in error["next"]
