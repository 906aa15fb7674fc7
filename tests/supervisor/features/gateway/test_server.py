"""Tests of the gateway (the supervisor's HTTP server) over real sockets, on a fake host."""

from __future__ import annotations

import asyncio
import json
import socket
import ssl
from pathlib import Path

import aiohttp
import pytest
from msgspec.structs import replace

from steadlib.errors import UnavailableError, UsageError
from steadlib.server.tls import TlsFiles
from supervisor.base import clock
from supervisor.features.gateway import access, port, server
from supervisor.features.gateway.access import is_loopback_name
from supervisor.features.gateway.server import Gateway
from supervisor.gossip.messages import MemberHealth
from supervisor.model.lifecycle.events import Check
from supervisor.model.messages.ring import DiscoveryStatus
from supervisor.model.settings import HttpSettings
from supervisor.model.template_rendering.secret_values import list_quoted_forms, redact_secrets
from supervisor.model.template_rendering.secrets import list_secret_texts
from tests.support import deadlines
from tests.support.certificates.loopback import needs_openssl, self_signed
from tests.support.gateway.fake_host import become_ready, fake_host, record_health_check
from tests.support.gateway.running_gateway import (
    SECRET,
    WEB,
    get,
    read_metric,
    scrape_metrics,
    send_raw,
    serve_gateway,
    url,
)
from tests.support.waiting import until_async

PROBLEM = "application/problem+json"


# --- authentication


@pytest.mark.asyncio
@pytest.mark.parametrize(
    "path", ["/", "/v1/ring", "/metrics", "/nowhere", "/v1/services/web/health"]
)
@pytest.mark.parametrize(
    "authorization",
    [None, "Bearer ", "Bearer wrong", "Basic good", "good", "Bearer good2", "Bearer \xff"],
)
async def test_missing_or_wrong_token_returns_401_for_every_path(
    tmp_path: Path, path: str, authorization: str | None
) -> None:
    async with serve_gateway(tmp_path, token="good") as (_, gateway):
        lines = [
            f"GET {path} HTTP/1.1",
            "Host: h",
            *([f"Authorization: {authorization}"] if authorization else []),
            "",
            "",
        ]
        response = await send_raw(gateway, "\r\n".join(lines).encode("latin-1"))
        assert response.startswith(b"HTTP/1.1 401 ")
        assert b'WWW-Authenticate: Bearer realm="stead"' in response
        # The response does not reveal whether the path exists.
        assert b"see /" not in response


@pytest.mark.asyncio
async def test_auth_scheme_is_case_insensitive_and_checked_before_the_method(
    tmp_path: Path,
) -> None:
    async with serve_gateway(tmp_path, token="good") as (_, gateway):
        assert (await get(gateway, "/", headers={"Authorization": "bearer good"}))[0] == 200
        assert (await send_raw(gateway, b"DELETE /v1/ring HTTP/1.1\r\nHost: h\r\n\r\n")).startswith(
            b"HTTP/1.1 401 "
        )


@pytest.mark.asyncio
async def test_foreign_host_header_is_rejected_when_no_token_is_configured(
    tmp_path: Path,
) -> None:
    """This prevents DNS rebinding, in which a browser sends the attacker's domain as `Host`."""
    async with serve_gateway(tmp_path) as (_, gateway):
        assert (await get(gateway, "/v1/services", headers={"Host": "evil.example:9631"}))[0] == 403
        for name in ("localhost", "localhost:9631", "127.0.0.1", "[::1]:9631"):
            assert (await get(gateway, "/v1/services", headers={"Host": name}))[0] == 200


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("127.0.0.1:1", True),
        ("127.9.9.9", True),
        ("::1", True),
        ("[::1]", True),
        ("[::ffff:127.0.0.1]:9631", True),
        ("", True),
        ("192.0.2.1", False),
        ("localhost.evil", False),
    ],
)
def test_loopback_names_are_recognized(name: str, expected: bool) -> None:
    assert is_loopback_name(name) is expected


@pytest.mark.asyncio
@pytest.mark.parametrize("address", [("0.0.0.0", 0), ("192.0.2.1", 9631), ("::", 0)])
async def test_non_loopback_address_requires_a_token_tls_or_http_open(
    tmp_path: Path, address: tuple[str, int]
) -> None:
    async with fake_host(tmp_path) as host:
        with pytest.raises(UsageError, match="without authentication") as refused:
            Gateway(host.host, address)
        assert "--http-open" in refused.value.next
        Gateway(host.host, address, "token")
        Gateway(host.host, address, allow_open=True)
        # With TLS alone, only operator tokens are accepted.
        Gateway(host.host, address, tls=TlsFiles(key=Path("key"), certificate=Path("certs")))
    with pytest.raises(UsageError):
        access.check_gateway_settings(HttpSettings(listen=address, listen_fixed=True), {})
    assert (
        # Habitat's variable is used if Stead's is empty.
        access.get_gateway_token(
            {"HAB_SUP_GATEWAY_AUTH_TOKEN": "b", "STEAD_GATEWAY_AUTH_TOKEN": ""}
        )
        == "b"
    )


# --- request validation


@pytest.mark.asyncio
@pytest.mark.parametrize("method", ["POST", "PUT", "DELETE", "PATCH", "OPTIONS", "TRACE"])
async def test_methods_other_than_get_and_head_return_405(tmp_path: Path, method: str) -> None:
    async with serve_gateway(tmp_path) as (_, gateway):
        response = await send_raw(
            gateway,
            (
                f"{method} /v1/services HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nx"
            ).encode(),
        )
        head, _, body = response.partition(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 405 ")
        assert b"Allow: GET, HEAD" in head
        assert PROBLEM.encode() in head
        assert json.loads(body)["status"] == 405


@pytest.mark.asyncio
async def test_all_errors_use_the_problem_json_format(tmp_path: Path) -> None:
    """This includes errors from the HTTP parser, which must not echo the request."""
    async with serve_gateway(tmp_path) as (_, gateway):
        status, body = await get(gateway, "/v1/nowhere")
        assert (status, set(body)) == (404, {"type", "title", "status", "detail", "next"})
        for hostile in (
            b"NOT HTTP\r\n\r\n",
            b"GET / HTTP/1.1\r\nHost: a\r\nX: " + b"a" * 9000 + b"\r\n\r\n",
            b"GET /\x00evil HTTP/1.1\r\n\r\n",
        ):
            response = await send_raw(gateway, hostile)
            head, _, text = response.partition(b"\r\n\r\n")
            assert b" 400 " in head.splitlines()[0], response
            assert b"Server: stead" in head
            assert b"aiohttp" not in response
            assert b"evil" not in response
            assert json.loads(text)["status"] == 400


@pytest.mark.asyncio
async def test_head_is_get_without_a_body_and_each_connection_carries_one_request(
    tmp_path: Path,
) -> None:
    async with serve_gateway(tmp_path) as (_, gateway):
        response = await send_raw(
            gateway,
            b"HEAD /v1/ring HTTP/1.1\r\nHost: localhost\r\n\r\nGET / HTTP/1.1\r\n"
            b"Host: localhost\r\n\r\n",
        )
        assert response.startswith(b"HTTP/1.1 200 OK")
        assert response.endswith(b"\r\n\r\n")
        assert response.count(b"HTTP/1.1") == 1


# --- responses


@pytest.mark.asyncio
async def test_service_endpoints_redact_secrets(tmp_path: Path) -> None:
    """A password that a hook prints ends up in the status text, so that text is redacted too."""
    async with serve_gateway(tmp_path) as (host, gateway):
        web = host.load(WEB, secret=SECRET)
        become_ready(web)
        web.reconfiguration.last_error = (
            f"reconfigure exited with code 1: cannot log in as {SECRET}"
        )
        web.hooks.results["reconfigure"] = f"exited with code 1: {SECRET}"
        status, rows = await get(gateway, "/v1/services")
        assert (status, [row["service"] for row in rows]) == (200, ["web"])
        assert (rows[0]["state"], rows[0]["ready"], rows[0]["serving"], rows[0]["release"]) == (
            "ready",
            True,
            True,
            WEB,
        )
        assert "cannot log in as ***" in rows[0]["because"]
        for path in (
            "/v1/services",
            "/v1/services/web",
            "/v1/services/web.default",
            "/v1/services/web/health",
            "/v1/census",
            "/metrics",
        ):
            async with (
                aiohttp.ClientSession() as session,
                session.get(url(gateway, path)) as response,
            ):
                assert response.status == 200
                assert SECRET not in await response.text(), path
        assert (await get(gateway, "/v1/services/web.other"))[0] == 404


@pytest.mark.asyncio
async def test_each_line_of_a_multiline_secret_is_redacted(tmp_path: Path) -> None:
    """A status may quote only the last line of a hook's output."""
    async with fake_host(tmp_path) as host:
        web = host.load(WEB, secret=r"-----BEGIN-----\nMIIBOg IBAAJB\n=\n-----END-----")
        assert {"-----BEGIN-----", "MIIBOg IBAAJB", "-----END-----"} < set(
            list_secret_texts(web.run)
        )
        assert (
            redact_secrets("no login: MIIBOg IBAAJB", list_secret_texts(web.run)) == "no login: ***"
        )


def test_json_escaped_and_url_encoded_secrets_are_redacted() -> None:
    texts = sorted(list_quoted_forms(['pa"ss/wörd']), key=len, reverse=True)
    for quoted in (
        '{"p": "pa\\"ss/w\\u00f6rd"}',
        '{"p": "pa\\"ss/wörd"}',
        "postgres://web:pa%22ss%2Fw%C3%B6rd@db",
    ):
        assert "***" in redact_secrets(quoted, texts)
        assert "ss" not in redact_secrets(quoted, texts).removeprefix("postgres")


@pytest.mark.asyncio
async def test_health_maps_to_status_codes_for_load_balancers(tmp_path: Path) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        plain, checked = host.load(WEB), host.load("t/api/1.0/20260101000000", health=True)
        assert await get_health(gateway, "web") == (503, "not ready")
        assert await get_health(gateway, "none") == (404, None)
        become_ready(plain)
        assert await get_health(gateway, "web") == (200, "ok")
        become_ready(checked)
        for result, expected in [
            (None, (500, "unknown")),
            (Check.OK, (200, "ok")),
            (Check.WARNING, (200, "warning")),
            (Check.CRITICAL, (503, "critical")),
            (Check.OK, (200, "ok")),
            (Check.UNKNOWN, (500, "unknown")),
            (Check.UNKNOWN, (500, "unknown")),
            (Check.UNKNOWN, (503, "critical")),  # The third consecutive failure.
        ]:
            if result is not None:
                record_health_check(checked, result)
            assert await get_health(gateway, "api") == expected, result


async def get_health(gateway: Gateway, name: str) -> tuple[int, str | None]:
    status, body = await get(gateway, f"/v1/services/{name}/health")
    assert (status == 200) == (body.get("serving", False) and status == 200), "200 implies serving"
    return status, body["status"] if status != 404 else None


@pytest.mark.asyncio
async def test_ring_endpoint_shows_unreachable_members_but_no_record_bodies(tmp_path: Path) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        ring = host.ring
        ring.add_member(2, "h2")
        dead_member = ring.add_member(
            3,
            "h3",
            health=MemberHealth.DEAD,
            because="suspected for 4 s by 2 (h2, this member), and not refuted",
        )
        ring.discovery_statuses.append(
            DiscoveryStatus(source="dns:web.example", error="no such name", addresses=[])
        )
        ring.receive_invalid_packets("tag", 3)
        ring.drop_counts["budget"] = 7
        record = ring.node.draft(
            "group/web.default/config", b'password = "in the body"', expect=None, now=clock.now()
        )
        ring.node.adopt(record, clock.now())
        status, body = await get(gateway, "/v1/ring")
        assert status == 200
        assert (body["ring"], body["encrypted"], body["member"], body["name"]) == (
            "prod",
            True,
            ring.key.id.hex(),
            "h1",
        )
        assert body["counts"] == {"alive": 2, "suspect": 0, "dead": 1, "departed": 0}
        # `away` lists the members that are not alive.
        (away,) = body["away"]
        assert (away["member"], away["health"], away["because"]) == (
            dead_member.id.hex(),
            "dead",
            ring.health_change_reasons[dead_member.id],
        )
        assert away["for_s"] == pytest.approx(125, abs=5)  # `add_member` backdates by 125 s.
        assert [row["name"] for row in body["members"]] == ["h1", "h2", "h3"]
        assert {row["reason"]: row["count"] for row in body["refused"]} == {"tag": 3, "budget": 7}
        (row,) = body["records"]["rows"]
        assert (row["key"], row["version"], row["size"]) == ("group/web.default/config", "1", 24)
        assert "in the body" not in json.dumps(body)
        assert body["key"] == ring.keyring.primary_id.hex()
        # The ring key itself must not appear.
        assert b"k" * 32 not in json.dumps(body).encode()
        assert body["discovery"][0]["trouble"] == "no such name"


@pytest.mark.asyncio
async def test_census_redacts_secret_exports(
    tmp_path: Path,
) -> None:
    """The census lists each group's members and the settings that they export to other services."""
    async with serve_gateway(tmp_path) as (host, gateway):
        web = host.load(WEB, secret=SECRET, exports="word=word\nlogin=password\n")
        become_ready(web)
        host.add_remote_member("web.default", "a" * 32, word="far", login="their own")
        _, body = await get(gateway, "/v1/census")
        group = body["groups"]["web.default"]
        assert group["leader"] is None
        assert {member["presence"] for member in group["members"]} == {"alive"}
        assert [
            (member["member"], member["serving"], member["exports"]) for member in group["members"]
        ] == [
            ("a" * 32, True, {"word": "far", "login": "***"}),
            ("f0" * 16, True, {"word": "first", "login": "***"}),
        ]


@pytest.mark.asyncio
async def test_unhandled_exception_returns_500_and_is_logged(tmp_path: Path) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        host.services["web"] = None  # type: ignore[assignment]  # Provoke an exception.
        status, body = await get(gateway, "/v1/services")
        assert (status, body["detail"]) == (
            500,
            "internal error; see the supervisor's journal for details",
        )
        assert "bug: AttributeError" in host.journal.path.read_text()
        assert (await get(gateway, "/"))[0] == 200


# --- metrics


@pytest.mark.asyncio
async def test_metrics_reflect_the_host_state_at_scrape_time(tmp_path: Path) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        web = host.load(WEB, health=True)
        assert (await read_metric(gateway, "stead_service_ready", service="web")) == 0
        become_ready(web)
        record_health_check(web, Check.OK)
        host.ring.add_member(2, "h2", health=MemberHealth.DEAD)
        host.ring.receive_invalid_packets("ring", 5)
        host.aws.call_counts["ec2:DescribeInstances"] += 2
        for name, labels, value in [
            ("stead_service_ready", {"service": "web", "group": "web.default"}, 1),
            ("stead_service_up", {"service": "web"}, 1),
            ("stead_service_health", {"health": "healthy"}, 1),
            ("stead_service_health", {"health": "unhealthy"}, 0),
            ("stead_service_restarts_total", {"service": "web"}, 0),
            ("stead_service_release_info", {"release": WEB}, 1),
            ("stead_group_members", {"group": "web.default", "serving": "yes"}, 1),
            ("stead_ring_members", {"health": "alive"}, 1),
            ("stead_ring_members", {"health": "dead"}, 1),
            ("stead_ring_refused_total", {"reason": "ring"}, 5),
            ("stead_ring_health_score", {}, 0),
            ("stead_ring_encrypted", {}, 1),
            ("stead_info", {"version": "9.9"}, 1),
            ("stead_aws_calls_total", {"permission": "ec2:DescribeInstances"}, 2),
        ]:
            assert await read_metric(gateway, name, **labels) == value, (name, labels)
        assert await read_metric(gateway, "process_resident_memory_bytes") > 1e6


RELEASED_METRICS = [
    "stead_gateway_connections_refused",
    "stead_gateway_requests",
    "stead_group_members",
    "stead_info",
    "stead_journal_lines_lost",
    "stead_loop_lag_seconds",
    "stead_ring_departed",
    "stead_ring_discovery_troubles",
    "stead_ring_encrypted",
    "stead_ring_events",
    "stead_ring_health_score",
    "stead_ring_members",
    "stead_ring_network_errors",
    "stead_ring_news_waiting",
    "stead_ring_packets",
    "stead_ring_record_bytes",
    "stead_ring_records",
    "stead_ring_refused",
    "stead_service_failures",
    "stead_service_health",
    "stead_service_release_info",
    "stead_service_restarts",
    "stead_service_restarts_after_failures",
    "stead_service_state",
    "stead_specs_ignored",
]


@pytest.mark.asyncio
async def test_released_metrics_keep_their_names(tmp_path: Path) -> None:
    """Dashboards and alerts would go blank without an error."""
    async with serve_gateway(tmp_path) as (host, gateway):
        host.load(WEB)
        async with (
            aiohttp.ClientSession() as session,
            session.get(url(gateway, "/metrics")) as response,
        ):
            families = {
                line.split()[2].removesuffix("_total")
                for line in (await response.text()).splitlines()
                if line.startswith("# TYPE")
            }
    assert [name for name in RELEASED_METRICS if name not in families] == []


@pytest.mark.asyncio
async def test_request_paths_do_not_become_metric_labels(tmp_path: Path) -> None:
    """Otherwise, every path that a scanner tries would create a permanent time series."""
    async with serve_gateway(tmp_path) as (_, gateway):
        for number in range(20):
            await get(gateway, f"/v1/scan-{number}")
            await get(gateway, f"/v1/services/scan-{number}")
        routes = {
            (metric.labels["route"], metric.labels["status"])
            for metric in await scrape_metrics(gateway)
            if metric.name == "stead_gateway_requests_total"
        }
        assert routes == {("unknown", "404"), ("service", "404")}


# --- connections


@pytest.mark.asyncio
async def test_idle_clients_count_toward_the_connection_limit_until_they_time_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server, "GATEWAY_CONNECTIONS", 3)
    async with serve_gateway(tmp_path) as (_, gateway):
        silent = [await asyncio.open_connection(*gateway.address) for _ in range(3)]
        silent[0][1].write(b"GET / HTTP/1.1\r\nHost: loc")  # An incomplete request.
        for reader, _ in silent:
            assert not reader.at_eof()
        try:
            refused = await send_raw(gateway, b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
        except ConnectionError:
            refused = b""
        assert refused == b""
        assert gateway.counts.refused == 1
        with monkeypatch.context() as patch:
            deadlines.expire_timeouts_when(patch, lambda: True)
            for reader, writer in silent:
                assert await is_closed(reader)
                writer.close()
        assert (await get(gateway, "/"))[0] == 200


async def is_closed(reader: asyncio.StreamReader) -> bool:
    try:
        return await reader.read() == b""
    except ConnectionError:
        return True


@pytest.mark.slow
@pytest.mark.asyncio
async def test_client_that_does_not_read_is_disconnected_without_blocking_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("supervisor.features.gateway.connection.GATEWAY_CONNECTION_S", 1.0)
    async with serve_gateway(tmp_path) as (host, gateway):
        for number in range(20, 220):
            # The response totals 8 MB, which exceeds the socket buffers.
            host.ring.add_member(number, f"host-{number}", because="x" * 40_000)
        connection = socket.create_connection(gateway.address)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        connection.sendall(b"GET /v1/ring HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert (await get(gateway, "/"))[0] == 200
        await until_async("the connection is closed", lambda: not gateway._connections)
        connection.close()


# --- ports


@pytest.mark.asyncio
async def test_busy_default_port_falls_back_to_a_higher_one(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        busy_address = listener.getsockname()
        async with fake_host(tmp_path) as host:
            gateway = Gateway(host.host, busy_address, fixed=False)
            await gateway.start()
            assert busy_address[1] < gateway.address[1] < busy_address[1] + 100
            assert f"port {busy_address[1]} is in use" in host.journal.path.read_text()
            assert (await get(gateway, "/"))[0] == 200
            await gateway.close()


@pytest.mark.asyncio
async def test_busy_explicit_port_fails_validation_but_is_retried_at_runtime(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The user who starts the supervisor gets an error.

    After an automatic restart, the supervisor must keep managing its services.
    """
    monkeypatch.setattr(server, "GATEWAY_RETRY_S", 0.05)
    async with fake_host(tmp_path) as host:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            busy_address = listener.getsockname()
            with pytest.raises(UnavailableError, match="address already in use"):
                access.check_gateway_settings(
                    HttpSettings(listen=busy_address, listen_fixed=True), {}
                )
            gateway = Gateway(host.host, busy_address, fixed=True)
            await gateway.start()
            assert "address already in use" in gateway.last_error
        await until_async("the gateway listens", lambda: not gateway.last_error)
        assert (await get(gateway, "/"))[0] == 200
        assert gateway.address == busy_address
        assert host.journal.path.read_text().count("retrying every") == 1
        await gateway.close()


def test_port_fallback_skips_reserved_ports() -> None:
    """A second gateway on the same host must not take the gossip port."""
    with port.listen(("127.0.0.1", 9632), fixed=False) as listening:
        assert listening.getsockname()[1] not in port.RESERVED_PORTS


# --- TLS


@needs_openssl
@pytest.mark.asyncio
async def test_mutual_tls_requires_a_client_certificate_and_tolerates_a_stalled_handshake(
    tmp_path: Path,
) -> None:
    files, client = self_signed(tmp_path, "server"), self_signed(tmp_path, "client")
    async with serve_gateway(
        tmp_path, tls=replace(files, client_authorities=client.certificate)
    ) as (
        _,
        gateway,
    ):
        silent = socket.create_connection(gateway.address)  # This client never starts a handshake.
        anonymous_context = ssl.create_default_context(cafile=files.certificate)
        async with aiohttp.ClientSession() as session:
            with pytest.raises((aiohttp.ClientError, ConnectionError)):
                await (await session.get(url(gateway, "/", "https"), ssl=anonymous_context)).read()
            client_context = ssl.create_default_context(cafile=files.certificate)
            client_context.load_cert_chain(client.certificate, client.key)
            async with session.get(url(gateway, "/", "https"), ssl=client_context) as response:
                assert response.status == 200
        silent.close()


@needs_openssl
@pytest.mark.asyncio
async def test_a_renewed_certificate_is_served_to_the_next_connection(tmp_path: Path) -> None:
    """Renewing a certificate must not require a supervisor restart."""
    tls, new = self_signed(tmp_path, "server"), self_signed(tmp_path, "renewed")
    async with serve_gateway(tmp_path, tls=tls) as (host, gateway):
        # The key is replaced first, so for one connection it does not match the certificate.
        for old, renewed in ((tls.key, new.key), (tls.certificate, new.certificate)):
            renewed.replace(old)
            served_certificate = await asyncio.to_thread(
                ssl.get_server_certificate, gateway.address
            )
        assert served_certificate.strip() == tls.certificate.read_text().strip()
        journal = host.journal.path.read_text()
        assert "keeping the previous certificate until the files change again" in journal
        assert "reloaded the changed certificate files" in journal


@pytest.mark.parametrize("options", [{"key": "k"}, {"certs": "c"}, {"ca_certs": "a"}])
def test_incomplete_tls_options_are_rejected(options: dict[str, str]) -> None:
    with pytest.raises(UsageError, match="TLS requires --key and --certs"):
        access.get_tls_files(HttpSettings(**options))
