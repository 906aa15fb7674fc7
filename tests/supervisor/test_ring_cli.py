"""Tests for the `stead ring` commands and the HTTP gateway, with real supervisors on loopback.

A ring is a cluster of supervisors. Its census lists the members of each service group.

Exit codes: 2 is a usage error, 3 invalid input, 6 a conflict, and 7 unavailable.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from hart.root import Root
from tests.support import forked
from tests.support.ports import free_port
from tests.support.ring.queries import EPHEMERAL_PORTS, WEB, get_ring_status, read_journal_entries
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package, run_supervisor

pytestmark = pytest.mark.slow
STEAD = str(Path(sys.executable).with_name("stead"))


def stead(host: RealSupervisor, *arguments: str) -> subprocess.CompletedProcess[str]:
    clean_env = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    environ = {**clean_env, "STEAD_ROOT": str(host.root.path)}
    return forked.stead(*arguments, env=environ, timeout_s=90)


def fetch(host: RealSupervisor, path: str, token: str = "") -> tuple[int, str]:
    """Send a GET request to the host's gateway, and return the status and body."""
    base_url = [
        line["because"].removeprefix("listening on ")
        for line in read_journal_entries(host)
        if line["because"].startswith("listening on ")
    ][-1]
    request = urllib.request.Request(
        f"{base_url}{path}", headers={"Authorization": f"Bearer {token}"} if token else {}
    )
    try:
        with urllib.request.urlopen(request, timeout=20) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


@pytest.fixture(scope="module")
def pair(
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[tuple[RealSupervisor, RealSupervisor]]:
    """Yield two joined supervisors. The first runs a service, and its gateway requires a token."""
    path = tmp_path_factory.mktemp("ring")
    install_package(Root(path / "h1"), WEB)
    with ExitStack() as stack:
        first = stack.enter_context(
            run_supervisor(
                Root(path / "h1"),
                *EPHEMERAL_PORTS,
                WEB,
                env={"STEAD_GATEWAY_AUTH_TOKEN": "the-token"},
            )
        )
        second = stack.enter_context(
            run_supervisor(
                Root(path / "h2"),
                f"--listen-gossip=127.0.0.1:{free_port()}",
                EPHEMERAL_PORTS[1],
                "--json-logs",
            )  # A fixed gossip port lets the first host find this one after a restart.
        )
        first.until_listed("web", "ready")
        result = stead(second, "ring", "join", get_ring_status(first)["address"])
        assert (result.returncode, "joined the ring with" in result.stderr) == (0, True), (
            result.stderr
        )
        first.until("both are alive", lambda: get_ring_status(first)["counts"]["alive"] == 2)
        yield first, second


def test_members_and_records_are_listed_on_both(
    pair: tuple[RealSupervisor, RealSupervisor],
) -> None:
    ids = {get_ring_status(host)["member"] for host in pair}
    for host in pair:
        rows = json.loads(stead(host, "ring", "members", "--json").stdout)
        assert {row["member"] for row in rows} == ids
        assert [row["me"] for row in rows].count(True) == 1
    pair[1].until(
        "the service's record is replicated",
        lambda: "/web" in stead(pair[1], "ring", "records", "member/").stdout,
    )
    rows = json.loads(stead(pair[1], "ring", "records", "member/", "--reveal", "--json").stdout)
    assert all(isinstance(row["body"], dict) for row in rows)
    result = stead(pair[0], "ring", "status")
    assert "without a ring key" in result.stdout
    assert "2 alive" in result.stdout


def test_join_times_out_if_no_member_responds(
    pair: tuple[RealSupervisor, RealSupervisor],
) -> None:
    result = stead(pair[0], "ring", "join", "127.0.0.1:1", "--wait", "1")
    assert (result.returncode, "no member responded" in result.stderr) == (7, True)
    assert stead(pair[0], "ring", "join", "not an address").returncode == 2


def test_depart_rejects_ambiguous_host_name(pair: tuple[RealSupervisor, RealSupervisor]) -> None:
    """Both supervisors run on this machine, so they have the same host name."""
    result = stead(pair[0], "ring", "depart", get_ring_status(pair[1])["name"])
    assert result.returncode == 6
    assert all(get_ring_status(host)["member"] in result.stderr for host in pair)


def test_invalid_gateway_options_are_rejected_before_startup(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        taken = f"127.0.0.1:{listener.getsockname()[1]}"
        for options, code, message in [
            ((f"--listen-http={taken}",), 7, "address already in use"),
            (("--listen-http=0.0.0.0",), 2, "--http-open"),
            (
                (f"--key={__file__}", f"--certs={__file__}"),
                3,
                "is not a valid certificate and private key pair",
            ),
        ]:
            result = subprocess.run(
                [STEAD, "sup", "run", "--root", str(tmp_path), *options],
                capture_output=True,
                text=True,
                timeout=60,
                check=False,
            )
            assert (result.returncode, message in result.stderr, "Traceback" in result.stderr) == (
                code,
                True,
                False,
            ), result.stderr
    assert not (tmp_path / "sup").exists()


def test_gateway_requires_token_and_serves_ring_census_and_service_data(
    pair: tuple[RealSupervisor, RealSupervisor],
) -> None:
    first, second = pair
    assert fetch(first, "/v1/ring")[0] == 401
    code, body = fetch(first, "/v1/ring", "the-token")
    assert (code, json.loads(body)["counts"]["alive"]) == (200, 2)
    assert fetch(first, "/v1/services/web/health", "the-token")[0] == 200
    assert json.loads(fetch(first, "/v1/services/web", "the-token")[1])["release"] == WEB
    metrics = fetch(first, "/metrics", "the-token")[1]
    assert 'stead_service_ready{group="web.default",service="web"} 1.0' in metrics
    assert 'stead_ring_members{health="alive"} 2.0' in metrics

    def is_serving() -> bool:
        groups = json.loads(fetch(second, "/v1/census")[1])["groups"]
        return [
            member["serving"] for member in groups.get("web.default", {"members": []})["members"]
        ] == [True]

    second.until("the other host sees the service serve", is_serving)


def test_json_logs_contain_one_object_per_line(
    pair: tuple[RealSupervisor, RealSupervisor],
) -> None:
    """This includes the warning that the holder, the parent process, logs after a supervisor
    crash.
    """
    second = pair[1]
    second.kill_supervisor()
    second.until("the host has rejoined", lambda: get_ring_status(second)["counts"]["alive"] == 2)
    lines = [json.loads(line) for line in second.log().splitlines()]
    assert all({"at", "level", "topic", "because"} <= set(line) for line in lines)
    assert any(line["topic"] == "holder" and line["level"] == "warning" for line in lines)


def test_departure_removal_and_crash_are_shown_with_reasons(tmp_path: Path) -> None:
    with (
        run_supervisor(Root(tmp_path / "h1"), *EPHEMERAL_PORTS) as first,
        run_supervisor(Root(tmp_path / "h2"), *EPHEMERAL_PORTS) as second,
    ):
        address, member_id = get_ring_status(first)["address"], get_ring_status(second)["member"]
        assert stead(second, "ring", "join", address).returncode == 0

        # The second host leaves by itself, and remembers that across a restart.
        departure = stead(second, "ring", "depart", "--why", "new rack")
        assert (departure.returncode, "stead ring join" in departure.stderr) == (0, True)
        first.until(
            "the second host has left", lambda: get_ring_status(first)["counts"]["departed"] == 1
        )
        assert "this host has left the ring: new rack" in stead(second, "ring", "status").stdout
        second.kill_supervisor()
        assert get_ring_status(second)["departed"] == "new rack"
        assert stead(second, "ring", "join", address).returncode == 0
        first.until(
            "the second host has rejoined",
            lambda: (
                get_ring_status(first)["counts"]
                == {"alive": 2, "suspect": 0, "dead": 0, "departed": 0}
            ),
        )

        # The first host removes the second one.
        removal = stead(first, "ring", "depart", member_id[:8], "--why", "scaled in")
        assert (removal.returncode, "the host is still running" in removal.stderr) == (0, True)
        second.until(
            "the second host learns of its removal",
            lambda: "scaled in" in (get_ring_status(second)["departed"] or ""),
        )
        assert stead(second, "ring", "join", address).returncode == 0

        # Kill the holder and the supervisor, so that neither can announce a departure.
        os.killpg(second.process.pid, signal.SIGKILL)
        second.process.wait(timeout=20)
        first.until(
            "the second host is marked dead", lambda: get_ring_status(first)["counts"]["dead"] == 1
        )
        (dead_member,) = get_ring_status(first)["away"]
        assert (dead_member["member"], dead_member["health"]) == (member_id, "dead")
        assert "no packets received for" in dead_member["because"]
        assert f"({member_id[:8]}) dead for" in stead(first, "ring", "status").stdout
