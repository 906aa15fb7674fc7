"""Tests that the gateway is compatible with Chef Habitat's HTTP API.

Existing monitoring relies on its field names, types and status codes. `/census` lists the members
of service groups, and `/butterfly` shows the gossip state.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from hart.config.redacted import REDACTED
from steadlib.wire import encode
from supervisor.base.control.messages import OperatorRole
from supervisor.cluster.lease.core import documents
from supervisor.features.habitat.gateway import RESPONSE_MAX_BYTES, serialize_duration
from supervisor.gossip.messages import MemberHealth
from supervisor.model.lifecycle.events import Check, ServiceState
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.storage.spec_store import SpecDir
from tests.support.gateway.control_client import create_operator_token
from tests.support.gateway.running_gateway import SECRET, WEB, get, send_raw, serve_gateway

pytestmark = pytest.mark.asyncio

SERVICE_FIELDS = {  # each field that scripts may read, and its type
    "all_pkg_binds": list,
    "binding_mode": str,
    "binds": list,
    "bldr_url": str,
    "cfg": dict,
    "channel": str,
    "config_from": None,
    "desired_state": str,
    "health_check": str,
    "health_check_interval": dict,
    "hooks": dict,
    "initialized": bool,
    "last_election_status": str,
    "last_process_state": None,
    "manager_fs_cfg": dict,
    "next_restart_at": None,
    "pkg": dict,
    "process": dict,
    "restart_config": dict,
    "restart_count": int,
    "service_group": str,
    "spec_file": str,
    "spec_ident": dict,
    "spec_identifier": str,
    "svc_encrypted_password": None,
    "sys": dict,
    "topology": str,
    "update_condition": str,
    "update_strategy": str,
    "user_config_updated": bool,
}
PACKAGE_FIELDS = {
    "ident", "origin", "name", "version", "release", "deps", "dependencies", "env", "exposes",
    "exports", "path", "svc_path", "svc_config_path", "svc_config_install_path", "svc_data_path",
    "svc_files_path", "svc_static_path", "svc_var_path", "svc_pid_file", "svc_run", "svc_user",
    "svc_group", "shutdown_signal", "shutdown_timeout",
}  # fmt: skip
BUTTERFLY_FIELDS = {
    "member", "membership", "service", "services", "service_config", "latest_service_config",
    "service_file", "service_files", "election", "latest_election", "election_update",
    "latest_election_update", "departure", "departed_members",
}  # fmt: skip


def has_type(value: Any, kind: type | None) -> bool:
    return value is None if kind is None else type(value) is kind


async def test_service_has_all_habitat_fields_and_no_secrets(tmp_path: Path) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        service = host.load(WEB, secret=SECRET, health=True)
        for state in (ServiceState.DOWN, ServiceState.READY):
            service.machine.state = state
            status, body = await get(gateway, "/services/web/default")
            assert (status, (await get(gateway, "/services"))[1]) == (200, [body])
            assert {
                name: has_type(body[name], kind) for name, kind in SERVICE_FIELDS.items()
            } == dict.fromkeys(body, True)
        assert set(body["pkg"]) == PACKAGE_FIELDS
        assert (body["service_group"], body["desired_state"], body["process"]["state"]) == (
            "web.default",
            "Up",
            "down",
        )
        assert body["spec_ident"] == {
            "origin": "t",
            "name": "web",
            "version": None,
            "release": None,
        }
        assert body["cfg"]["password"] == REDACTED
        assert SECRET not in str(body)
        assert await get(gateway, "/services/web/default/config") == (200, body["cfg"])


async def test_spec_file_field_points_to_an_existing_file(tmp_path: Path) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        specs = SpecDir(host.host.settings.specs_dir)
        specs.write(host.load(WEB).spec)
        _, body = await get(gateway, "/services/web/default")
        assert Path(body["spec_file"]).is_file()  # noqa: ASYNC240  a file of the test


async def test_unprepared_service_is_listed(tmp_path: Path) -> None:
    """Monitoring must also see a service that is still waiting for its dependencies."""
    async with serve_gateway(tmp_path) as (host, gateway):
        service = host.load(WEB)
        service.run.prepared = service.run.cfg = None
        status, body = await get(gateway, "/services/web/default")
        assert (status, set(body["pkg"]), body["cfg"], body["initialized"]) == (
            200,
            PACKAGE_FIELDS,
            {},
            False,
        )


@pytest.mark.parametrize(
    "path",
    [
        "/services/web",
        "/services/web/other",
        "/services/db/default/health",
        "/services/web/default/acme",
        "/services/web/default/acme/config",
        "/services/web/default/acme/health",
        "/services/web/default/acme/x/health",
        "/census/web",
        "/butterfly/x",
    ],
)
async def test_unknown_service_or_path_returns_404(tmp_path: Path, path: str) -> None:
    """Services never belong to an organization, so paths with one (`acme`) match nothing."""
    async with serve_gateway(tmp_path) as (host, gateway):
        host.load(WEB)
        assert (await get(gateway, path))[0] == 404


@pytest.mark.parametrize(
    ("state", "check", "status", "label"),
    [
        (ServiceState.READY, Check.OK, 200, "OK"),
        (ServiceState.READY, Check.WARNING, 200, "WARNING"),
        (ServiceState.READY, Check.CRITICAL, 503, "CRITICAL"),
        (ServiceState.READY, Check.UNKNOWN, 500, "UNKNOWN"),
        (ServiceState.READY, None, 500, "UNKNOWN"),
        (ServiceState.DOWN, None, 500, "UNKNOWN"),
    ],
)
async def test_health_returns_the_status_and_output_of_the_last_check(
    tmp_path: Path, state: ServiceState, check: Check | None, status: int, label: str
) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        service = host.load(WEB, health=True)
        assert service.run.prepared is not None
        service.machine.state, service.machine.plan = state, service.run.prepared.plan
        if check is not None:
            service.machine.checks = service.machine.checks.add_result(
                check, failures=1, successes=1
            )
        service.hooks.results["health-check"], service.hooks.outputs["health-check"] = (
            "exited with code 0",
            "requests 42\nerrors 0\n",
        )
        assert await get(gateway, "/services/web/default/health") == (
            status,
            {"status": label, "stdout": "requests 42\nerrors 0\n", "stderr": ""},
        )


async def test_ready_service_without_a_health_check_is_healthy(tmp_path: Path) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        host.load(WEB).machine.state = ServiceState.READY
        assert (await get(gateway, "/services/web/default/health"))[0] == 200


async def test_the_census_has_groups_with_their_population_and_leader(tmp_path: Path) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        host.load(WEB, secret=SECRET, exports="word=word")
        host.add_remote_member("web.default", "ab" * 16, word="there")
        host.ring.put(
            # The group has voters, but they have not elected a leader yet.
            documents.electorate_key(ServiceGroup("web", "default")),
            documents.encode_electorate((host.ring.key.id,)),
        )
        host.ring.put(
            "group/web.default/file/a.pem",
            encode({"data": SECRET.encode(), "by": "ann", "at": 1.0}),
        )
        status, body = await get(gateway, "/census")
        group = body["census_groups"]["web.default"]
        other = group["population"]["ab" * 16]
        assert (status, group["election_status"], group["leader_id"]) == (
            200,
            "ElectionInProgress",
            None,
        )
        assert (other["package"], other["cfg"], other["alive"], other["org"]) == (
            WEB,
            {"word": "there"},
            True,
            None,
        )
        assert group["service_files"] == {
            "a.pem": {"filename": "a.pem", "incarnation": 1, "body": []}
        }
        assert all(type(body[name]) is int for name in body if name.endswith("_counter"))


async def test_butterfly_lists_members_and_documents_without_their_content(tmp_path: Path) -> None:
    """The response has both Habitat's current and its legacy field names."""
    async with serve_gateway(tmp_path) as (host, gateway):
        host.load(WEB, exports="word=word")
        host.ring.add_member(2, "h2")
        departed_id = host.ring.add_member(3, "h3", health=MemberHealth.DEPARTED).id.hex()
        host.ring.put(
            "group/web.default/config",
            encode({"text": f'password = "{SECRET}"\n', "by": "ann", "at": 1.0, "why": ""}),
        )
        host.ring.put(
            "group/web.default/file/a.pem",
            encode({"data": SECRET.encode(), "by": "ann", "at": 1.0}),
        )
        status, body = await get(gateway, "/butterfly")
        assert (status, set(body), body["departed_members"]) == (
            200,
            BUTTERFLY_FIELDS,
            [departed_id],
        )
        assert sorted(member["health"] for member in body["membership"].values()) == [
            "Alive",
            "Departed",
        ]
        assert body["member"]["members"][departed_id]["departed"] is True
        assert body["latest_service_config"]["web.default"]["incarnation"] == 1
        assert body["service_file"]["list"]["web.default"]["a.pem"]["filename"] == "a.pem"
        assert SECRET not in str(body)


async def test_response_size_is_bounded_in_a_large_ring(tmp_path: Path) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        host.load(WEB)
        for number in range(1500):
            host.add_remote_member("web.default", f"{number:032x}", word="x" * 4000)
        for path in ("/census", "/butterfly"):
            assert (
                len(
                    await send_raw(
                        gateway, f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()
                    )
                )
                < RESPONSE_MAX_BYTES + 100_000
            )


async def test_index_lists_the_same_paths_as_html_and_json(tmp_path: Path) -> None:
    async with serve_gateway(tmp_path) as (_, gateway):
        page = await send_raw(
            gateway, b"GET / HTTP/1.1\r\nHost: localhost\r\nAccept: text/html,*/*;q=0.8\r\n\r\n"
        )
        paths = (await get(gateway, "/"))[1]["paths"]
        assert b"Content-Type: text/html" in page
        assert all(path.encode() in page for path in paths)


async def test_endpoints_require_the_configured_token(tmp_path: Path) -> None:
    async with serve_gateway(tmp_path, token="good") as (host, gateway):
        host.load(WEB)
        for path in ("/services", "/services/web/default/config", "/census", "/butterfly"):
            assert (await get(gateway, path))[0] == 401


async def test_without_a_schema_only_exported_ports_are_shown(tmp_path: Path) -> None:
    """Without a schema, any value could be a secret, regardless of its key."""
    async with serve_gateway(tmp_path) as (host, gateway):
        host.load(
            WEB,
            default=(
                f'requirepass = "{SECRET}"\n[srv]\nport = 8080\nworkers = 4\nurls = ["{SECRET}"]\n'
            ),
            exports="http=srv.port",
        )
        hidden = {
            "requirepass": REDACTED,
            "srv": {"port": 8080, "workers": REDACTED, "urls": REDACTED},
        }
        assert await get(gateway, "/services/web/default/config") == (200, hidden)
        assert (await get(gateway, "/services/web/default"))[1]["cfg"] == hidden
        for path in ("/services", "/census", "/butterfly", "/v1/census", "/v1/services"):
            assert SECRET not in str(await get(gateway, path))


async def test_administrator_sees_values_that_are_not_marked_secret(tmp_path: Path) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        host.load(WEB, default='note = "for-administrators"\n')
        host.load("t/db/1.0/20260101000000", secret=SECRET)
        for role in OperatorRole:
            token = {"Authorization": f"Bearer {create_operator_token(host, role)}"}
            configs = [
                (await get(gateway, f"/services/{name}/default/config", headers=token))[1]
                for name in ("web", "db")
            ]
            assert configs[0]["note"] == (
                "for-administrators" if role is OperatorRole.ADMINISTER else REDACTED
            )
            assert configs[1]["password"] == REDACTED


@pytest.mark.parametrize("path", ["/census", "/butterfly", "/v1/census"])
async def test_remote_host_decides_which_of_its_exports_are_public(
    tmp_path: Path, path: str
) -> None:
    """The local host has no schema for the group.

    Older versions declare no public exports, so only their ports are shown.
    """
    async with serve_gateway(tmp_path) as (host, gateway):
        host.load(WEB)
        host.add_remote_member(
            "db.default", "ab" * 16, password=SECRET, port=5432, word="harmless-word"
        )
        assert SECRET not in (body := str(await get(gateway, path)))
        assert ": 5432" in body
        assert "harmless-word" not in body
        (member,) = host.remote_members
        host.remote_members = [replace(member, public_exports=frozenset({"word"}))]
        assert SECRET not in (body := str(await get(gateway, path)))
        assert ": 5432" not in body
        assert "harmless-word" in body


async def test_duration_is_serialized_as_seconds_and_nanoseconds() -> None:
    assert serialize_duration(1.5) == {"secs": 1, "nanos": 500_000_000}
