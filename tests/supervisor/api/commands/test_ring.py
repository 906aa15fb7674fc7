"""`stead ring …` on the supervisor's side, and the screens that people get of it."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from click.testing import CliRunner

from steadlib import wire
from steadlib.errors import ConflictError, LimitError, NotFoundError, UnavailableError, UsageError
from steadlib.wire import encode
from supervisor.api.commands.handlers import HANDLERS
from supervisor.api.commands.table import run_handler
from supervisor.base import clock
from supervisor.cli.fleet import all_hosts
from supervisor.cli.rings.ring import format_ring_status, ring_members
from supervisor.gossip.keys import key_rotation
from supervisor.gossip.keys.key_rotation import MISSED_ROTATION_ERROR
from supervisor.gossip.messages import MemberHealth
from supervisor.gossip.record_types import departed_key
from supervisor.model.messages.ring import DiscoveryStatus, GetRingStatus
from supervisor.ring.status import MAX_BODY_BYTES
from tests.support.gateway.fake_host import KEYS, FakeHost, fake_host
from tests.support.ring.large_ring import many_members

H1 = "192.0.2.1:9638"


@pytest_asyncio.fixture
async def found(tmp_path: Path) -> AsyncIterator[FakeHost]:
    async with fake_host(tmp_path) as made:
        yield made


async def told(found: FakeHost, command: str, **fields: Any) -> tuple[Any, list[str]]:
    """The result as it comes over the control socket, and what was said meanwhile."""
    said: list[str] = []
    result = await run_handler(HANDLERS[f"ring {command}"][0], found.host, fields, said.append)
    return wire.decode(wire.encode(result), thing="result"), said


def render(status: object) -> Any:
    return format_ring_status(GetRingStatus.read_reply(status))


# --- what is shown


@pytest.mark.asyncio
async def test_a_ring_in_which_all_is_well_is_five_lines(found: FakeHost) -> None:
    """At three in the morning nothing that is well takes a second look."""
    found.ring.meet(2, "h2")
    status, _ = await told(found, "status")
    shown = render(status)
    assert list(shown) == ["this member", "ring", "encryption", "members", "records"]
    assert shown["members"] == "2 alive"
    assert shown["this member"] == f"h1 ({found.ring.key.id.hex()[:8]}) at {H1}"
    assert shown["encryption"] == (
        f"key {found.ring.keyring.primary_id.hex()}; still decrypts with "
        f"{found.ring.keyring.key_ids[1].hex()}"
    )


@pytest.mark.asyncio
async def test_whatever_is_wrong_has_its_reason_and_the_next_command(found: FakeHost) -> None:
    ring = found.ring
    ring.meet(
        2, "h2", health=MemberHealth.DEPARTED, because="its supervisor was stopped; reported by h3"
    )
    ring.meet(
        3,
        "h3",
        health=MemberHealth.DEAD,
        because="suspected for 4.1 s by 2 (h4, h5), and not refuted",
    )
    ring.discovery_statuses = [
        DiscoveryStatus(source="dns:ring.example", error="no such name", addresses=[]),
        DiscoveryStatus(source="--peer h3", error="", addresses=["192.0.2.3:9638"]),
    ]
    for reason in ("magic", "tag", "key", "plain", "ring"):
        ring.refuse(reason, 2)
    ring.drop_counts["send ENETUNREACH"] = 1
    status, _ = await told(found, "status")
    ring.drop_counts["connect ConnectionRefusedError"] = 9  # what a dead member looks like
    assert len(status["refused"]) == 5
    assert all(each["cause"] and each["next"] for each in [*status["refused"], *status["network"]])
    shown = render({**status, "score": 3, "departed": "stead ring depart", "up_s": 300})
    assert shown["members"] == "1 alive, 1 dead, 1 departed, when this host left"
    dead, departed = shown["not alive"]
    assert dead.startswith("h3 (")
    assert "dead for 2 min 5 s: suspected for 4.1 s" in dead
    assert departed.startswith("h2 (")
    assert shown["discovery"] == ["dns:ring.example: no such name", "--peer h3: 1 address"]
    assert f"  next: {MISSED_ROTATION_ERROR[1]}" in shown["refused"]
    assert any(line.startswith("2 tag in 5 min: ") for line in shown["refused"])
    assert any(line.startswith("1 send ENETUNREACH in 5 min: ") for line in shown["refused"])
    assert "ConnectionRefused" not in str(shown)
    assert shown["own health"].startswith("3 (0 is best): expected while members fail")
    assert shown["departed"][1] == "to join again: stead ring join ADDRESS"


@pytest.mark.asyncio
async def test_who_is_alone_where_somebody_should_be_is_told_why_that_may_be(
    found: FakeHost,
) -> None:
    """Members do not answer what they cannot open, so a missed change of the key looks like a
    network that is down.
    """
    found.ring.is_alone = True
    shown = render((await told(found, "status"))[0])["alone"]
    assert shown.startswith("no other member is responding")
    assert shown.endswith(f"this host missed a ring key rotation; next: {MISSED_ROTATION_ERROR[1]}")
    found.ring.encrypted = False
    assert "key" not in (await told(found, "status"))[0]["alone"]


@pytest.mark.asyncio
async def test_the_rings_keys_are_not_among_the_bodies_that_are_revealed(found: FakeHost) -> None:
    """Who copies such a listing into a ticket has not given the ring away."""
    body = key_rotation.encode_document(key_rotation.build_first_document(found.ring.keyring, {}))
    node = found.ring.node
    node.adopt(node.draft(key_rotation.DOCUMENT_KEY, body, expect=None, now=0.0), 0.0)
    result, _ = await told(found, "records", prefix="ring/", reveal=True)
    assert "stead ring key list" in result["rows"][0]["body"]
    sent = wire.encode(result)
    assert not any(raw in sent or raw.hex().encode() in sent for raw in KEYS)


@pytest.mark.asyncio
async def test_a_suspect_is_shown_with_those_who_accuse_it(found: FakeHost) -> None:
    """By the node's own rules: a claim of one member, confirmed by another."""
    from supervisor.gossip.messages import MemberClaim

    ring = found.ring
    suspect, first, second = ring.meet(2, "h2"), ring.meet(3, "h3"), ring.meet(4, "h4")
    states = ring.node._states
    for accuser in (first, second):
        states.receive_claim(
            MemberClaim(MemberHealth.SUSPECT, suspect.id, 1, 0, accuser.id),
            clock.now(),
            accuser.display_name,
        )
    status, _ = await told(found, "status")
    (away,) = status["away"]
    assert away["accused_by"] == sorted([first.display_name, second.display_name])
    states.accuse(suspect, clock.now(), "no answer")
    assert "this member" in (await told(found, "status"))[0]["away"][0]["accused_by"]
    assert "suspected by" in render(status)["not alive"][0]


@pytest.mark.asyncio
async def test_a_ring_without_a_key_says_so_and_how_to_get_one(tmp_path: Path) -> None:
    async with fake_host(tmp_path, encrypted=False) as made:
        status, _ = await told(made, "status")
        assert (status["encrypted"], status["key"], status["ring"]) == (False, None, None)
        assert "stead ring key generate NAME" in render(status)["encryption"]


@pytest.mark.asyncio
async def test_many_that_are_away_do_not_push_the_rest_off_the_screen(found: FakeHost) -> None:
    for number in range(2, 60):
        found.ring.meet(number, f"h{number}", health=MemberHealth.DEAD)
    status, _ = await told(found, "status")
    lines = render(status)["not alive"]
    assert (len(lines), lines[-1]) == (21, "and 38 more: stead ring members")


@pytest.mark.asyncio
async def test_bodies_of_records_are_shown_only_when_they_are_asked_for(found: FakeHost) -> None:
    ring = found.ring
    for key, body in [
        ("group/web.default/config", b'password = "hunter2"'),
        ("group/web.default/file/logo.png", b"\xff\xd8binary"),
        (
            f"ring/departed/{ring.meet(2, 'h2').id.hex()}",
            wire.encode({"why": "scaled in", "by": b"\x01\x02"}),
        ),
    ]:
        ring.node.adopt(ring.node.draft(key, body, expect=None, now=clock.now()), clock.now())
    result, _ = await told(found, "records", prefix="")
    assert [row["key"].split("/")[0] for row in result["rows"]] == ["group", "group", "ring"]
    assert "hunter2" not in json.dumps(result)
    revealed, _ = await told(found, "records", prefix="", reveal=True)
    assert [row["body"] for row in revealed["rows"]] == [
        'password = "hunter2"',
        "ffd862696e617279",
        {"why": "scaled in", "by": "0102"},
    ]
    assert (await told(found, "records", prefix="ring/"))[0]["rows"][0][
        "author"
    ] == f"h1 ({ring.key.id.hex()[:8]})"
    assert (await told(found, "status"))[0]["records"]["documents"] == 3


@pytest.mark.asyncio
async def test_an_answer_with_many_large_bodies_stays_within_one_reply(found: FakeHost) -> None:
    ring, each = found.ring, 120 * 1024
    count = MAX_BODY_BYTES // each + 3
    for number in range(count):
        ring.node.adopt(
            ring.node.draft(
                f"group/web.default/file/f{number:02}", b"\xff" * each, expect=None, now=clock.now()
            ),
            clock.now(),
        )
    result, _ = await told(found, "records", prefix="", reveal=True)
    bodies = [row["body"] for row in result["rows"]]
    assert len(bodies) == count
    assert bodies.count(None) == 3


@pytest.mark.asyncio
async def test_a_list_that_is_too_long_leaves_out_the_dead_first(
    found: FakeHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`--on all` asks the members of this list."""
    many_members(found, 10, 0)
    monkeypatch.setattr("supervisor.ring.status.MAX_ROWS", len(found.ring.members) - 1)
    result, _ = await told(found, "members")
    assert {"web-7", "web-9"} & {row["name"] for row in result["rows"]} == {"web-9"}
    assert result["left_out"] == 1


@pytest.mark.asyncio
async def test_the_commands_name_the_dead_of_a_full_ring_too(
    found: FakeHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Messages send people to `stead ring members` for them, and `--on all` must fail for a host
    that it does not reach.
    """
    many_members(found, 10, 0)
    monkeypatch.setattr("supervisor.ring.status.MAX_ROWS", len(found.ring.members) - 1)
    answers = {
        f"ring {command}": (await told(found, command))[0] for command in ("members", "status")
    }
    monkeypatch.setattr(
        "supervisor.cli.rings.ring.send",
        lambda _, request: request.read_reply(answers[request.command_name()]),
    )
    monkeypatch.setattr(
        "supervisor.cli.fleet.all_hosts.run_on_host",
        lambda _, request, *__: answers[request["command"]],
    )
    names = sorted(each.announcement.name for each in found.ring.members)
    shown = CliRunner().invoke(ring_members, ["--json"])
    assert ([row["name"] for row in json.loads(shown.stdout)], shown.stderr) == (names, "")
    assert (
        sorted(row.name for row in all_hosts.list_members(str(found.settings.root.path))) == names
    )


# --- joining


@pytest.mark.asyncio
async def test_joining_ends_when_somebody_has_answered(found: FakeHost) -> None:
    found.ring.met = [(2, "h2")]
    result, said = await told(found, "join", addresses=["192.0.2.2"])
    assert found.ring.asked == [("join", ("192.0.2.2", 9638))]
    assert (result["alive"], len(result["met"])) == (2, 1)
    assert said[0].startswith("joined the ring with h2 (")
    again, _ = await told(found, "join", addresses=["192.0.2.2:9638"])  # twice is once
    assert again == result


@pytest.mark.asyncio
async def test_nobody_there_is_an_error_that_names_the_likely_cause(found: FakeHost) -> None:
    ring = found.ring
    real_join = ring.join

    def join_and_refuse(addresses: Any) -> None:
        real_join(addresses)
        ring.refuse("key", 1)

    # a peer with another key answers with packets that are refused
    ring.join = join_and_refuse  # type: ignore[method-assign]
    with pytest.raises(
        UnavailableError,
        match=(
            "no member responded, but another member encrypts with a key that this host does not "
            "have"
        ),
    ):
        await told(found, "join", addresses=["192.0.2.2"], wait_s=0.5)


@pytest.mark.asyncio
async def test_a_member_that_clears_itself_of_a_suspicion_has_not_answered_a_join(
    found: FakeHost,
) -> None:
    """On a busy host somebody is suspected at any time; a join to an address where nobody is said
    that it had worked.
    """
    ring = found.ring
    old = ring.meet(3, "h3")
    ring.node.members.set_health(old, MemberHealth.SUSPECT, 0, clock.now())
    real_join = ring.join

    def join_and_clear(addresses: Any) -> None:
        real_join(addresses)
        ring.node.members.set_health(old, MemberHealth.ALIVE, 1, clock.now())

    ring.join = join_and_clear  # type: ignore[method-assign]
    with pytest.raises(UnavailableError, match="no member responded"):
        await told(found, "join", addresses=["192.0.2.2"], wait_s=0.5)


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("addresses", "error"),
    [
        (["a b"], UsageError),
        (["h:99999"], UsageError),
        ([H1], UsageError),
        (["x.invalid"], UnavailableError),
        (["192.0.2.2"] * 65, LimitError),
    ],
)
async def test_an_address_that_is_none_is_refused_before_anything_is_done(
    found: FakeHost, addresses: list[str], error: type[Exception]
) -> None:
    found.ring.departure_reason = "stead ring depart"
    with pytest.raises(error):
        await told(found, "join", addresses=addresses, wait_s=0.5)
    assert (found.ring.asked, found.ring.departure_reason) == ([], "stead ring depart")


@pytest.mark.asyncio
async def test_a_host_that_has_left_comes_back_by_joining(found: FakeHost) -> None:
    found.ring.meet(2, "h2")
    found.ring.departure_reason = "stead ring depart"
    await told(found, "join", addresses=["192.0.2.2"])
    assert found.ring.asked[0] == ("come back",)


# --- leaving


@pytest.mark.asyncio
async def test_leaving_says_what_it_means_and_how_to_come_back_and_twice_is_once(
    found: FakeHost,
) -> None:
    found.ring.meet(2, "h2")
    result, said = await told(found, "depart", why="new rack")
    assert found.ring.asked == [("depart", "new rack")]
    assert result["name"] == "h1"
    assert "1 other member was notified" in said[0]
    assert "services keep running" in said[1]
    assert "stead ring join" in said[1]
    _, said = await told(found, "depart")
    assert said == ["this host has already left the ring: new rack"]
    assert len(found.ring.asked) == 1


@pytest.mark.asyncio
@pytest.mark.parametrize("how", ["name", "id", "prefix", "own name"])
async def test_a_member_is_named_by_name_or_id_or_the_beginning_of_its_id(
    found: FakeHost, how: str
) -> None:
    member = found.ring.meet(2, "h2", health=MemberHealth.DEAD)
    wanted = {
        "name": "h2",
        "id": member.id.hex(),
        "prefix": member.id.hex()[:6].upper(),
        "own name": "h1",
    }[how]
    _, said = await told(found, "depart", member=wanted, why="it burned")
    assert found.ring.asked == [
        ("depart", "it burned") if how == "own name" else ("dismiss", member.id.hex(), "it burned")
    ]
    assert "stead ring join" in said[1]


@pytest.mark.asyncio
async def test_a_name_of_two_members_dismisses_neither_and_names_both(found: FakeHost) -> None:
    first, second = found.ring.meet(2, "web"), found.ring.meet(3, "web", health=MemberHealth.DEAD)
    with pytest.raises(ConflictError, match="is ambiguous: it matches 2") as refused:
        await told(found, "depart", member="web")
    assert f"{first.id.hex()} (alive)" in refused.value.cause
    assert f"{second.id.hex()} (dead)" in refused.value.cause
    for short in (first.id.hex()[:3], "nobody", ""):
        if short:
            with pytest.raises(NotFoundError):
                await told(found, "depart", member=short)
    assert found.ring.asked == []


@pytest.mark.asyncio
async def test_a_member_that_is_gone_already_is_not_dismissed_again(found: FakeHost) -> None:
    member = found.ring.meet(2, "h2", health=MemberHealth.DEPARTED)
    found.ring.put(
        departed_key(member.id),
        encode({"generation": member.generation, "by": member.id, "why": ""}),
    )
    _, said = await told(found, "depart", member="h2")
    assert "has already left the ring" in said[0]
    assert found.ring.asked == []
