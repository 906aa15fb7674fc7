"""Tests of the supervisor's handlers for `stead ring` and of their formatted output.

A ring is a cluster of supervisors. The `host` fixture is a ring member without a network.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from click.testing import CliRunner

from steadlib import wire
from steadlib.errors import LimitError, NotFoundError, UnavailableError, UsageError
from steadlib.wire import encode
from supervisor.api.commands.handlers import HANDLERS
from supervisor.api.commands.table import run_handler
from supervisor.base import clock
from supervisor.cli.fleet import all_hosts
from supervisor.cli.rings.ring import format_ring_status, ring_members
from supervisor.client.clients import TokenClient
from supervisor.gossip.keys import key_rotation
from supervisor.gossip.keys.key_rotation import MISSED_ROTATION_ERROR
from supervisor.gossip.messages import MemberHealth
from supervisor.gossip.record_types import departed_key
from supervisor.model.messages.ring import DiscoveryStatus, GetRingStatus
from supervisor.ring.status import MAX_BODY_BYTES
from tests.support.errors import raises_error
from tests.support.gateway.fake_host import KEYS, FakeHost, fake_host
from tests.support.ring.large_ring import add_fake_members

H1 = "192.0.2.1:9638"


@pytest_asyncio.fixture
async def host(tmp_path: Path) -> AsyncIterator[FakeHost]:
    async with fake_host(tmp_path) as fake:
        yield fake


async def run_ring_command(host: FakeHost, command: str, **fields: Any) -> tuple[Any, list[str]]:
    """Run a handler and return its result, as a client decodes it, and its progress messages."""
    messages: list[str] = []
    result = await run_handler(HANDLERS[f"ring {command}"][0], host.host, fields, messages.append)
    return wire.decode(wire.encode(result), thing="result"), messages


def render(status: object) -> Any:
    return format_ring_status(GetRingStatus.read_reply(status))


# --- status, members and records


@pytest.mark.asyncio
async def test_status_of_a_healthy_ring_has_five_lines(host: FakeHost) -> None:
    host.ring.add_member(2, "h2")
    status, _ = await run_ring_command(host, "status")
    output = render(status)
    assert list(output) == ["this member", "ring", "encryption", "members", "records"]
    assert output["members"] == "2 alive"
    assert output["this member"] == f"h1 ({host.ring.key.id.hex()[:8]}) at {H1}"
    assert output["encryption"] == (
        f"key {host.ring.keyring.primary_id.hex()}; still decrypts with "
        f"{host.ring.keyring.key_ids[1].hex()}"
    )


@pytest.mark.asyncio
async def test_status_shows_a_cause_and_a_next_command_for_each_problem(host: FakeHost) -> None:
    ring = host.ring
    ring.add_member(
        2, "h2", health=MemberHealth.DEPARTED, because="its supervisor was stopped; reported by h3"
    )
    ring.add_member(
        3,
        "h3",
        health=MemberHealth.DEAD,
        because="suspected for 4.1 s by 2 (h4, h5), and not refuted",
    )
    ring.discovery_statuses = [
        DiscoveryStatus(source="dns:ring.example", error="no such name", addresses=[]),
        DiscoveryStatus(source="--peer h3", error="", addresses=["192.0.2.3:9638"]),
    ]
    # Two packets are refused for each of five reasons.
    for reason in ("magic", "tag", "key", "plain", "ring"):
        ring.receive_invalid_packets(reason, 2)
    ring.drop_counts["send ENETUNREACH"] = 1
    status, _ = await run_ring_command(host, "status")
    ring.drop_counts["connect ConnectionRefusedError"] = 9  # Expected for a dead member.
    assert len(status["refused"]) == 5
    assert all(
        problem["cause"] and problem["next"] for problem in [*status["refused"], *status["network"]]
    )
    # Add a poor health score, a departure and 5 minutes of uptime to the real status.
    output = render({**status, "score": 3, "departed": "stead ring depart", "up_s": 300})
    assert output["members"] == "1 alive, 1 dead, 1 departed, when this host left"
    dead, departed = output["not alive"]
    assert dead.startswith("h3 (")
    # `add_member` backdates a change of health by 125 s.
    assert "dead for 2 min 5 s: suspected for 4.1 s" in dead
    assert departed.startswith("h2 (")
    assert output["discovery"] == ["dns:ring.example: no such name", "--peer h3: 1 address"]
    assert f"  next: {MISSED_ROTATION_ERROR[1]}" in output["refused"]
    assert any(line.startswith("2 tag in 5 min: ") for line in output["refused"])
    assert any(line.startswith("1 send ENETUNREACH in 5 min: ") for line in output["refused"])
    assert "ConnectionRefused" not in str(output)
    assert output["own health"].startswith("3 (0 is best): expected while members fail")
    assert output["departed"][1] == "to join again: stead ring join ADDRESS"


@pytest.mark.asyncio
async def test_isolated_host_suggests_a_missed_key_rotation(
    host: FakeHost,
) -> None:
    """Members ignore packets that they cannot decrypt, which looks like a network outage."""
    host.ring.is_alone = True
    output = render((await run_ring_command(host, "status"))[0])["alone"]
    assert output.startswith("no other member is responding")
    assert output.endswith(
        f"this host missed a ring key rotation; next: {MISSED_ROTATION_ERROR[1]}"
    )
    host.ring.encrypted = False
    assert "key" not in (await run_ring_command(host, "status"))[0]["alone"]


@pytest.mark.asyncio
async def test_revealed_records_exclude_the_ring_keys(host: FakeHost) -> None:
    """Pasting the listing into a ticket must not leak the keys."""
    body = key_rotation.encode_document(key_rotation.build_first_document(host.ring.keyring, {}))
    node = host.ring.node
    node.adopt(node.draft(key_rotation.DOCUMENT_KEY, body, expect=None, now=0.0), 0.0)
    result, _ = await run_ring_command(host, "records", prefix="ring/", reveal=True)
    assert "stead ring key list" in result["rows"][0]["body"]
    sent = wire.encode(result)
    assert not any(raw in sent or raw.hex().encode() in sent for raw in KEYS)


@pytest.mark.asyncio
async def test_suspect_member_is_listed_with_its_accusers(host: FakeHost) -> None:
    from supervisor.gossip.messages import MemberClaim

    ring = host.ring
    suspect, first, second = (
        ring.add_member(2, "h2"),
        ring.add_member(3, "h3"),
        ring.add_member(4, "h4"),
    )
    states = ring.node._states
    for accuser in (first, second):
        states.receive_claim(
            MemberClaim(
                MemberHealth.SUSPECT, suspect.id, generation=1, incarnation=0, accuser=accuser.id
            ),
            clock.now(),
            accuser.display_name,
        )
    status, _ = await run_ring_command(host, "status")
    # `away` lists the members that are not alive.
    (away,) = status["away"]
    assert away["accused_by"] == sorted([first.display_name, second.display_name])
    states.accuse(suspect, clock.now(), "no answer")
    assert "this member" in (await run_ring_command(host, "status"))[0]["away"][0]["accused_by"]
    assert "suspected by" in render(status)["not alive"][0]


@pytest.mark.asyncio
async def test_unencrypted_ring_suggests_generating_a_key(tmp_path: Path) -> None:
    async with fake_host(tmp_path, encrypted=False) as fake:
        status, _ = await run_ring_command(fake, "status")
        assert (status["encrypted"], status["key"], status["ring"]) == (False, None, None)
        assert "stead ring key generate NAME" in render(status)["encryption"]


@pytest.mark.asyncio
async def test_list_of_dead_members_is_truncated(host: FakeHost) -> None:
    for number in range(2, 60):
        host.ring.add_member(number, f"h{number}", health=MemberHealth.DEAD)
    status, _ = await run_ring_command(host, "status")
    lines = render(status)["not alive"]
    # 20 of the 58 dead members are listed, followed by a summary line.
    assert (len(lines), lines[-1]) == (21, "and 38 more: stead ring members")


@pytest.mark.asyncio
async def test_record_bodies_are_shown_only_with_reveal(host: FakeHost) -> None:
    ring = host.ring
    for key, body in [
        ("group/web.default/config", b'password = "hunter2"'),
        ("group/web.default/file/logo.png", b"\xff\xd8binary"),
        (
            f"ring/departed/{ring.add_member(2, 'h2').id.hex()}",
            wire.encode({"why": "scaled in", "by": b"\x01\x02"}),
        ),
    ]:
        ring.node.adopt(ring.node.draft(key, body, expect=None, now=clock.now()), clock.now())
    result, _ = await run_ring_command(host, "records", prefix="")
    assert [row["key"].split("/")[0] for row in result["rows"]] == ["group", "group", "ring"]
    assert "hunter2" not in json.dumps(result)
    revealed, _ = await run_ring_command(host, "records", prefix="", reveal=True)
    assert [row["body"] for row in revealed["rows"]] == [
        'password = "hunter2"',
        "ffd862696e617279",
        {"why": "scaled in", "by": "0102"},
    ]
    assert (await run_ring_command(host, "records", prefix="ring/"))[0]["rows"][0][
        "author"
    ] == f"h1 ({ring.key.id.hex()[:8]})"
    assert (await run_ring_command(host, "status"))[0]["records"]["documents"] == 3


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("pack", "omitted"),
    [
        (bytes, 3),
        (lambda body: zlib.compress(encode([body])), 3),
        (lambda body: zlib.compress(b"x") + body, 3),
        (zlib.compress, 0),  # Only structured data is expanded.
    ],
)
async def test_record_bodies_beyond_the_reply_size_limit_are_omitted(
    host: FakeHost, pack, omitted
) -> None:
    ring, body_size = host.ring, 120 * 1024
    count = MAX_BODY_BYTES // body_size + 3
    for number in range(count):
        ring.node.adopt(
            ring.node.draft(
                f"group/web.default/file/f{number:02}",
                pack(b"\xff" * body_size),
                expect=None,
                now=clock.now(),
            ),
            clock.now(),
        )
    result, _ = await run_ring_command(host, "records", prefix="", reveal=True)
    bodies = [row["body"] for row in result["rows"]]
    assert len(bodies) == count
    assert bodies.count(None) == omitted


@pytest.mark.asyncio
async def test_truncated_member_list_omits_dead_members_first(
    host: FakeHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`--on all` sends its command to the members in this list."""
    add_fake_members(host, count=10, services=0)  # Only web-7 is dead.
    monkeypatch.setattr("supervisor.ring.status.MAX_ROWS", len(host.ring.members) - 1)
    result, _ = await run_ring_command(host, "members")
    assert {"web-7", "web-9"} & {row["name"] for row in result["rows"]} == {"web-9"}
    assert result["left_out"] == 1


@pytest.mark.asyncio
async def test_cli_lists_dead_members_even_if_the_member_list_is_truncated(
    host: FakeHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Error messages refer users to `stead ring members`, and `--on all` must fail for
    unreachable hosts.
    """
    add_fake_members(host, count=10, services=0)  # Only web-7 is dead.
    monkeypatch.setattr("supervisor.ring.status.MAX_ROWS", len(host.ring.members) - 1)
    responses = {
        f"ring {command}": (await run_ring_command(host, command))[0]
        for command in ("members", "status")
    }
    monkeypatch.setattr(
        "supervisor.cli.rings.ring.send",
        lambda _, request: request.read_reply(responses[request.command_name()]),
    )
    monkeypatch.setattr(
        "supervisor.ring.remote_commands.client.run_on_host",
        lambda _, request, *__: responses[request["command"]],
    )
    names = sorted(member.announcement.name for member in host.ring.members)
    output = CliRunner().invoke(ring_members, ["--json"])
    assert ([row["name"] for row in json.loads(output.stdout)], output.stderr) == (names, "")
    assert (
        sorted(
            row.name
            for row in all_hosts.list_members(TokenClient(str(host.settings.root.path), ""))
        )
        == names
    )


# --- joining


@pytest.mark.asyncio
async def test_join_returns_when_a_member_responds(host: FakeHost) -> None:
    host.ring.join_responders = [(2, "h2")]
    result, messages = await run_ring_command(host, "join", addresses=["192.0.2.2"])
    assert host.ring.calls == [("join", ("192.0.2.2", 9638))]
    assert (result["alive"], len(result["met"])) == (2, 1)
    assert messages[0].startswith("joined the ring with h2 (")
    # Joining is idempotent.
    again, _ = await run_ring_command(host, "join", addresses=["192.0.2.2:9638"])
    assert again == result


@pytest.mark.asyncio
async def test_join_without_a_response_reports_the_likely_cause(host: FakeHost) -> None:
    ring = host.ring
    real_join = ring.join

    def join_and_refuse(addresses: Any) -> None:
        real_join(addresses)
        ring.receive_invalid_packets("key", 1)

    # A peer with a different key responds with packets that this host drops.
    ring.join = join_and_refuse  # type: ignore[method-assign]
    with pytest.raises(
        UnavailableError,
        match=(
            "no member responded, but another member encrypts with a key that this host does not "
            "have"
        ),
    ):
        await run_ring_command(host, "join", addresses=["192.0.2.2"], wait_s=0.5)


@pytest.mark.asyncio
async def test_refuted_suspicion_does_not_count_as_a_join_response(
    host: FakeHost,
) -> None:
    """Suspicions are common on a busy host and must not make a failed join look successful."""
    ring = host.ring
    old = ring.add_member(3, "h3")
    ring.node.members.set_health(old, MemberHealth.SUSPECT, incarnation=0, now=clock.now())
    real_join = ring.join

    def join_and_clear(addresses: Any) -> None:
        real_join(addresses)
        ring.node.members.set_health(old, MemberHealth.ALIVE, incarnation=1, now=clock.now())

    ring.join = join_and_clear  # type: ignore[method-assign]
    with pytest.raises(UnavailableError, match="no member responded"):
        await run_ring_command(host, "join", addresses=["192.0.2.2"], wait_s=0.5)


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("addresses", "error"),
    [
        (["a b"], UsageError),
        (["h:99999"], UsageError),
        ([H1], UsageError),  # The host's own address.
        (["x.invalid"], UnavailableError),
        (["192.0.2.2"] * 65, LimitError),
    ],
)
async def test_invalid_join_address_is_rejected_without_side_effects(
    host: FakeHost, addresses: list[str], error: type[Exception]
) -> None:
    host.ring.departure_reason = "stead ring depart"
    with pytest.raises(error):
        await run_ring_command(host, "join", addresses=addresses, wait_s=0.5)
    assert (host.ring.calls, host.ring.departure_reason) == ([], "stead ring depart")


@pytest.mark.asyncio
async def test_departed_host_can_rejoin(host: FakeHost) -> None:
    host.ring.add_member(2, "h2")
    host.ring.departure_reason = "stead ring depart"
    await run_ring_command(host, "join", addresses=["192.0.2.2"])
    assert host.ring.calls[0] == ("come back",)


# --- leaving


@pytest.mark.asyncio
async def test_depart_explains_how_to_rejoin_and_is_idempotent(
    host: FakeHost,
) -> None:
    host.ring.add_member(2, "h2")
    result, messages = await run_ring_command(host, "depart", why="new rack")
    assert host.ring.calls == [("depart", "new rack")]
    assert result["name"] == "h1"
    assert "1 other member was notified" in messages[0]
    assert "services keep running" in messages[1]
    assert "stead ring join" in messages[1]
    _, messages = await run_ring_command(host, "depart")
    assert messages == ["this host has already left the ring: new rack"]
    assert len(host.ring.calls) == 1


@pytest.mark.asyncio
@pytest.mark.parametrize("selector_kind", ["name", "id", "prefix", "own name"])
async def test_member_is_selected_by_name_id_or_id_prefix(
    host: FakeHost, selector_kind: str
) -> None:
    member = host.ring.add_member(2, "h2", health=MemberHealth.DEAD)
    selector = {
        "name": "h2",
        "id": member.id.hex(),
        "prefix": member.id.hex()[:6].upper(),
        "own name": "h1",
    }[selector_kind]
    _, messages = await run_ring_command(host, "depart", member=selector, why="it burned")
    assert host.ring.calls == [
        ("depart", "it burned")
        if selector_kind == "own name"
        else ("dismiss", member.id.hex(), "it burned")
    ]
    assert "stead ring join" in messages[1]


@pytest.mark.asyncio
async def test_ambiguous_name_removes_no_member_and_lists_the_matches(host: FakeHost) -> None:
    first, second = (
        host.ring.add_member(2, "web"),
        host.ring.add_member(3, "web", health=MemberHealth.DEAD),
    )
    with raises_error("conflict", thing="member web") as refused:
        await run_ring_command(host, "depart", member="web")
    assert f"{first.id.hex()} (alive)" in refused.value.cause
    assert f"{second.id.hex()} (dead)" in refused.value.cause
    for short in (first.id.hex()[:3], "nobody", ""):
        if short:
            with pytest.raises(NotFoundError):
                await run_ring_command(host, "depart", member=short)
    assert host.ring.calls == []


@pytest.mark.asyncio
async def test_departed_member_is_not_removed_again(host: FakeHost) -> None:
    member = host.ring.add_member(2, "h2", health=MemberHealth.DEPARTED)
    host.ring.put(
        departed_key(member.id),
        encode({"generation": member.generation, "by": member.id, "why": ""}),
    )
    _, messages = await run_ring_command(host, "depart", member="h2")
    assert "has already left the ring" in messages[0]
    assert host.ring.calls == []
