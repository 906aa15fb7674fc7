"""One order at a real authority: Pebble, on loopback."""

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
from supervisor.cluster.certificates import acme_order
from supervisor.cluster.certificates.acme_order import AcmeSession
from supervisor.cluster.certificates.core.documents import parse_stored_certificate
from supervisor.cluster.certificates.core.order_messages import Account, OrderRequest
from supervisor.cluster.certificates.core.problems import build_problem
from supervisor.cluster.certificates.core.schedule import ProblemKind
from supervisor.cluster.certificates.dns_providers import visibility
from supervisor.cluster.certificates.dns_providers.table import read_key_file
from tests.support.certificates.fake_cloudflare import TOKEN, fake_cloudflare
from tests.support.certificates.name_server import (
    KEY_FILE,
    name_server,
    only_name_server,
)
from tests.support.certificates.pebble import BINDING, Pebble, pebble
from tests.support.certificates.rate_limiter import RETRY_AFTER_S, limiting_front

pytestmark = pytest.mark.network
NAME = "www.example.com"


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pebble]:
    with pebble(tmp_path_factory.mktemp("pebble")) as found:
        yield found


class Quiet(SimpleHTTPRequestHandler):
    def log_message(self, *_: Any) -> None: ...


@pytest.fixture
def site(authority: Pebble, tmp_path: Path) -> Iterator[Path]:
    """A folder that a web server shows at the address to which all names lead."""
    with ThreadingHTTPServer(
        ("127.0.0.1", authority.http_port), partial(Quiet, directory=str(tmp_path))
    ) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield tmp_path
        server.shutdown()


def order(
    authority: Pebble,
    site: Path | None,
    name: str = NAME,
    *,
    trust: bool = True,
    dns: Mapping[str, Any] | None = None,
    **account: Any,
) -> dict[str, Any]:
    """All that the process says. `site` None: the answers to challenges are nowhere."""
    asked = {
        "directory": authority.directory,
        "name": name,
        "email": "ops@example.com",
        "trust": str(authority.trust) if trust else "",
        "account": account,
        "dns": dns or {},
    }
    argv = [sys.executable, "-P", "-m", "supervisor.cluster.certificates.acme_order"]
    said: dict[str, Any] = {}
    with subprocess.Popen(
        argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        print(json.dumps(asked), file=process.stdin, flush=True)
        for line in process.stdout:
            said |= json.loads(line)
            if "answers" in json.loads(line):
                for token, text in said["answers"].items() if site is not None else ():
                    folder = site / ".well-known" / "acme-challenge"
                    folder.mkdir(parents=True, exist_ok=True)
                    (folder / token).write_text(text)
                print(file=process.stdin, flush=True)
    assert process.returncode == 0
    return said


def test_an_authority_issues_a_certificate_and_knows_the_account_again(
    authority: Pebble, site: Path
) -> None:
    said = order(authority, site)
    stored = parse_stored_certificate(json.dumps(said["certificate"]))
    assert stored.chain.count("BEGIN CERTIFICATE") >= 2
    assert "Pebble" in stored.issuer
    assert stored.expires_at - stored.valid_from > 86_400
    again = order(authority, site, **said["account"])
    assert "account" not in again
    assert again["certificate"]["key"] != stored.key
    unknown = order(authority, site, key=said["account"]["key"], uri=said["account"]["uri"] + "0")
    assert unknown["account"] == said["account"], (
        "an authority that has forgotten the address of the account"
    )


def test_a_ca_in_the_trust_store_of_the_host_needs_no_trust_anchor(authority, site, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.trust))
    assert "certificate" in order(authority, site, trust=False)


def test_a_revoked_certificate_is_due_for_renewal_at_once(authority: Pebble, site: Path) -> None:
    said = order(authority, site)
    chain, account = said["certificate"]["chain"], said["account"]

    def ask_renewal() -> dict[str, float]:
        query = {
            "directory": authority.directory,
            "trust": str(authority.trust),
            "account": {},
            "renewal_of": chain,
        }
        argv = [sys.executable, "-P", "-m", "supervisor.cluster.certificates.acme_order"]
        return json.loads(subprocess.check_output(argv, input=json.dumps(query), text=True))[
            "renewal"
        ]

    renewal = ask_renewal()
    assert clock.wall() < renewal["at"] <= said["certificate"]["ends"]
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
    assert ask_renewal()["at"] <= clock.wall() + 3600


def test_a_request_is_repeated_while_its_nonce_is_rejected(tmp_path: Path) -> None:
    with pebble(tmp_path, bad_nonces=50) as authority:
        assert all("answers" in order(authority, None) for _ in range(3))


def test_a_wildcard_is_checked_by_dns(authority: Pebble) -> None:
    with name_server(authority.text) as (server, address):
        said = order(authority, None, "*.example.com", dns=read_key_file(KEY_FILE, address))
        assert said["answers"] == {}
        assert "BEGIN CERTIFICATE" in said["certificate"]["chain"]
        assert server.texts == {}
        error = order(authority, None, "*.example.org", dns=read_key_file(KEY_FILE, address))[
            "error"
        ]
    assert error["type"] == "update"
    assert "has no zone for _acme-challenge.example.org" in error["detail"]


def test_the_authority_looks_only_when_the_record_is_visible(
    authority: Pebble, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """In this process, which has Cloudflare and the resolver on loopback."""

    def said() -> dict[str, Any]:
        asked = {
            "directory": front.directory,
            "name": "*.example.com",
            "email": "",
            "trust": str(authority.trust),
            "account": {},
        }
        monkeypatch.setattr(
            sys,
            "stdin",
            io.StringIO(
                f"{json.dumps({**asked, 'dns': {'provider': 'cloudflare', 'token': TOKEN}})}\n\n"
            ),
        )
        acme_order.main()
        return json.loads(capsys.readouterr().out.splitlines()[-1])

    with (
        only_name_server(authority.text) as (server, _),
        fake_cloudflare(server.put) as api,
        limiting_front(authority) as front,
    ):
        with monkeypatch.context() as changed:
            changed.setattr(visibility, "PROPAGATION_TIMEOUT_S", 0.0)
            server.late = 1
            assert "is still missing on 127.0.0.1" in said()["error"]["detail"]
        assert not [path for path in front.paths if path.startswith("/chalZ")]
        assert "certificate" in said()
        assert [path for path in front.paths if path.startswith("/chalZ")]
        assert api.records == {}


def test_errors_say_what_to_do(authority: Pebble, site: Path) -> None:
    def problem(name: str, **more: Any) -> tuple[ProblemKind, str]:
        error = order(authority, None, name, **more)["error"]
        found = build_problem(error["type"], error["detail"], group="proxy.default", name=name)
        return found.kind, found.reason

    trouble, because = problem(NAME)
    assert (trouble, because.startswith(f"a different server responds at http://{NAME}")) == (
        ProblemKind.NAME,
        True,
    ), because
    authority.forget("unknown.example.com")
    trouble, because = problem("unknown.example.com")
    assert (trouble, because.startswith("the CA cannot connect to http://unknown.example.com")) == (
        ProblemKind.NAME,
        True,
    ), because
    trouble, because = problem(NAME, trust=False)
    assert (trouble, because.startswith("this host does not trust the CA")) == (
        ProblemKind.UNAVAILABLE,
        True,
    ), because


def test_a_rate_limit_is_recognized_in_an_answer_without_a_body(authority: Pebble) -> None:
    """A nonce is asked for with HEAD."""
    with limiting_front(authority) as front:
        front.limited = "/nonce-plz"
        error = order(replace(authority, directory=front.directory), None)["error"]
    found = build_problem(
        error["type"],
        error["detail"],
        group="proxy.default",
        name=NAME,
        retry_after=error["retry_after"],
    )
    assert (found.kind, found.retry_after_s) == (ProblemKind.RATE_LIMIT, RETRY_AFTER_S), (
        found.reason
    )
    assert front.paths == ["/dir", "/nonce-plz"]


def test_a_missing_or_wrong_account_binding_names_its_options(tmp_path: Path) -> None:
    with pebble(tmp_path, needs_binding=True) as authority:
        for account, words in (
            ({}, "requires an external account binding"),
            ({"binding": {**BINDING, "key": "A" * 64}}, "rejected the external account binding"),
        ):
            error = order(authority, None, **account)["error"]
            found = build_problem(error["type"], error["detail"], group="proxy.default", name=NAME)
            assert words in found.reason
            assert "--eab-kid ID --eab-key FILE" in found.next_step


def test_a_host_that_does_not_allow_the_program_sends_the_authority_no_request(
    authority: Pebble,
) -> None:
    with limiting_front(authority) as front:
        stored = {"provider": "exec", "program": "/usr/local/bin/acme-dns"}
        error = order(
            replace(authority, directory=front.directory), None, "*.example.com", dns=stored
        )["error"]
    assert (error["type"], front.paths) == ("update", [])
    assert "stead sup run --allow-dns-program /usr/local/bin/acme-dns" in error["next"]
