"""The gateway as monitoring that was written for Habitat's supervisor sees it: names, types and
status codes.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from hart.config.redacted import REDACTED
from steadlib.wire import encode
from supervisor.api.gateway import habitat
from supervisor.api.gateway.habitat import RESPONSE_MAX_BYTES
from supervisor.base.control.messages import OperatorRole
from supervisor.cluster.lease.core import documents
from supervisor.gossip.messages import MemberHealth
from supervisor.model.lifecycle.events import Check, ServiceState
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.storage.spec_store import SpecDir
from tests.support.gateway.control_client import operator
from tests.support.gateway.running_gateway import SECRET, WEB, get, raw, served

pytestmark = pytest.mark.asyncio

SERVICE = {  # each field that scripts may read, and its type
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
PACKAGE = {
    "ident", "origin", "name", "version", "release", "deps", "dependencies", "env", "exposes",
    "exports", "path", "svc_path", "svc_config_path", "svc_config_install_path", "svc_data_path",
    "svc_files_path", "svc_static_path", "svc_var_path", "svc_pid_file", "svc_run", "svc_user",
    "svc_group", "shutdown_signal", "shutdown_timeout",
}  # fmt: skip
BUTTERFLY = {
    "member", "membership", "service", "services", "service_config", "latest_service_config",
    "service_file", "service_files", "election", "latest_election", "election_update",
    "latest_election_update", "departure", "departed_members",
}  # fmt: skip


def is_a(value: Any, kind: type | None) -> bool:
    return value is None if kind is None else type(value) is kind


async def test_a_service_has_all_fields_with_their_types(tmp_path: Path) -> None:
    """By its group, and in the list; without what is secret."""
    async with served(tmp_path) as (found, made):
        each = found.load(WEB, secret=SECRET, health=True)
        for state in (ServiceState.DOWN, ServiceState.READY):
            each.machine.state = state
            status, one = await get(made, "/services/web/default")
            assert (status, (await get(made, "/services"))[1]) == (200, [one])
            assert {name: is_a(one[name], kind) for name, kind in SERVICE.items()} == dict.fromkeys(
                one, True
            )
        assert set(one["pkg"]) == PACKAGE
        assert (one["service_group"], one["desired_state"], one["process"]["state"]) == (
            "web.default",
            "Up",
            "down",
        )
        assert one["spec_ident"] == {"origin": "t", "name": "web", "version": None, "release": None}
        assert one["cfg"]["password"] == REDACTED
        assert SECRET not in str(one)
        assert await get(made, "/services/web/default/config") == (200, one["cfg"])


async def test_the_spec_file_is_the_one_that_exists(tmp_path: Path) -> None:
    async with served(tmp_path) as (found, made):
        specs = SpecDir(found.host.settings.specs_dir)
        specs.write(found.load(WEB).spec)
        _, one = await get(made, "/services/web/default")
        assert Path(one["spec_file"]).is_file()  # noqa: ASYNC240  a file of the test


async def test_a_service_that_has_never_been_prepared_is_shown_too(tmp_path: Path) -> None:
    """It waits for its binds, and monitoring wants to know of it."""
    async with served(tmp_path) as (found, made):
        each = found.load(WEB)
        each.run.prepared = each.run.cfg = None
        status, one = await get(made, "/services/web/default")
        assert (status, set(one["pkg"]), one["cfg"], one["initialized"]) == (
            200,
            PACKAGE,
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
async def test_what_is_not_loaded_is_not_found(tmp_path: Path, path: str) -> None:
    """No service is of an organisation."""
    async with served(tmp_path) as (found, made):
        found.load(WEB)
        assert (await get(made, path))[0] == 404


@pytest.mark.parametrize(
    ("state", "check", "status", "said"),
    [
        (ServiceState.READY, Check.OK, 200, "OK"),
        (ServiceState.READY, Check.WARNING, 200, "WARNING"),
        (ServiceState.READY, Check.CRITICAL, 503, "CRITICAL"),
        (ServiceState.READY, Check.UNKNOWN, 500, "UNKNOWN"),
        (ServiceState.READY, None, 500, "UNKNOWN"),
        (ServiceState.DOWN, None, 500, "UNKNOWN"),
    ],
)
async def test_health_is_a_status_code_and_the_words_of_the_last_check(
    tmp_path: Path, state: ServiceState, check: Check | None, status: int, said: str
) -> None:
    async with served(tmp_path) as (found, made):
        each = found.load(WEB, health=True)
        assert each.run.prepared is not None
        each.machine.state, each.machine.plan = state, each.run.prepared.plan
        if check is not None:
            each.machine.checks = each.machine.checks.add_result(check, failures=1, successes=1)
        each.hooks.results["health-check"], each.hooks.outputs["health-check"] = (
            "exited with code 0",
            "requests 42\nerrors 0\n",
        )
        assert await get(made, "/services/web/default/health") == (
            status,
            {"status": said, "stdout": "requests 42\nerrors 0\n", "stderr": ""},
        )


async def test_without_a_check_a_service_that_is_up_is_well(tmp_path: Path) -> None:
    async with served(tmp_path) as (found, made):
        found.load(WEB).machine.state = ServiceState.READY
        assert (await get(made, "/services/web/default/health"))[0] == 200


async def test_the_census_has_groups_with_their_population_and_leader(tmp_path: Path) -> None:
    async with served(tmp_path) as (found, made):
        found.load(WEB, secret=SECRET, exports="word=word")
        found.other("web.default", "ab" * 16, word="there")
        found.ring.put(
            documents.electorate_key(ServiceGroup("web", "default")),
            documents.encode_electorate((found.ring.key.id,)),
        )
        found.ring.put(
            "group/web.default/file/a.pem",
            encode({"data": SECRET.encode(), "by": "ann", "at": 1.0}),
        )
        status, seen = await get(made, "/census")
        group = seen["census_groups"]["web.default"]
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
        assert all(type(seen[name]) is int for name in seen if name.endswith("_counter"))


async def test_butterfly_has_members_and_what_the_ring_carries_by_name(tmp_path: Path) -> None:
    """Under the present names and under those of before; what files and documents say is nobody's
    to read here.
    """
    async with served(tmp_path) as (found, made):
        found.load(WEB, exports="word=word")
        found.ring.meet(2, "h2")
        gone = found.ring.meet(3, "h3", health=MemberHealth.DEPARTED).id.hex()
        found.ring.put(
            "group/web.default/config",
            encode({"text": f'password = "{SECRET}"\n', "by": "ann", "at": 1.0, "why": ""}),
        )
        found.ring.put(
            "group/web.default/file/a.pem",
            encode({"data": SECRET.encode(), "by": "ann", "at": 1.0}),
        )
        status, seen = await get(made, "/butterfly")
        assert (status, set(seen), seen["departed_members"]) == (200, BUTTERFLY, [gone])
        assert sorted(each["health"] for each in seen["membership"].values()) == [
            "Alive",
            "Departed",
        ]
        assert seen["member"]["members"][gone]["departed"] is True
        assert seen["latest_service_config"]["web.default"]["incarnation"] == 1
        assert seen["service_file"]["list"]["web.default"]["a.pem"]["filename"] == "a.pem"
        assert SECRET not in str(seen)


async def test_an_answer_is_bounded_however_many_members_there_are(tmp_path: Path) -> None:
    async with served(tmp_path) as (found, made):
        found.load(WEB)
        for number in range(1500):
            found.other("web.default", f"{number:032x}", word="x" * 4000)
        for path in ("/census", "/butterfly"):
            assert (
                len(await raw(made, f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()))
                < RESPONSE_MAX_BYTES + 100_000
            )


async def test_a_browser_gets_a_page_and_a_program_the_same_paths(tmp_path: Path) -> None:
    async with served(tmp_path) as (_, made):
        page = await raw(
            made, b"GET / HTTP/1.1\r\nHost: localhost\r\nAccept: text/html,*/*;q=0.8\r\n\r\n"
        )
        paths = (await get(made, "/"))[1]["paths"]
        assert b"Content-Type: text/html" in page
        assert all(path.encode() in page for path in paths)


async def test_without_the_token_none_of_it_is_told(tmp_path: Path) -> None:
    async with served(tmp_path, token="good") as (found, made):
        found.load(WEB)
        for path in ("/services", "/services/web/default/config", "/census", "/butterfly"):
            assert (await get(made, path))[0] == 401


async def test_without_a_schema_only_exported_ports_are_shown(tmp_path: Path) -> None:
    """Its package declares nothing harmless, whatever the keys are called."""
    async with served(tmp_path) as (found, made):
        found.load(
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
        assert await get(made, "/services/web/default/config") == (200, hidden)
        assert (await get(made, "/services/web/default"))[1]["cfg"] == hidden
        for path in ("/services", "/census", "/butterfly", "/v1/census", "/v1/services"):
            assert SECRET not in str(await get(made, path))


async def test_an_administrators_token_shows_what_the_schema_does_not_mark(tmp_path: Path) -> None:
    async with served(tmp_path) as (found, made):
        found.load(WEB, default='note = "for-administrators"\n')
        found.load("t/db/1.0/20260101000000", secret=SECRET)
        for role in OperatorRole:
            token = {"Authorization": f"Bearer {operator(found, role)}"}
            configs = [
                (await get(made, f"/services/{name}/default/config", headers=token))[1]
                for name in ("web", "db")
            ]
            assert configs[0]["note"] == (
                "for-administrators" if role is OperatorRole.ADMINISTER else REDACTED
            )
            assert configs[1]["password"] == REDACTED


@pytest.mark.parametrize("path", ["/census", "/butterfly", "/v1/census"])
async def test_exports_of_another_host_are_shown_as_that_host_says(
    tmp_path: Path, path: str
) -> None:
    """This one does not run the group, and has no schema of it. A member of an earlier version says
    nothing.
    """
    async with served(tmp_path) as (found, made):
        found.load(WEB)
        found.other("db.default", "ab" * 16, password=SECRET, port=5432, word="harmless-word")
        assert SECRET not in (seen := str(await get(made, path)))
        assert (": 5432" in seen, "harmless-word" in seen) == (True, False)
        (member,) = found.others
        found.others = [replace(member, public_exports=frozenset({"word"}))]
        assert SECRET not in (seen := str(await get(made, path)))
        assert (": 5432" in seen, "harmless-word" in seen) == (False, True)


async def test_a_duration_has_whole_seconds() -> None:
    assert habitat.serialize_duration(1.5) == {"secs": 1, "nanos": 500_000_000}
