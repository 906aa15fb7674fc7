"""Bugs that the simulator must find, each as a small change to the source of one production
function.

A bug has the function, a part of its source, and the replacement. `planted` compiles the changed
source and puts its code into the function during a `with`, so that it takes effect wherever the
function was imported. If the source has changed, planting fails, and the bug has to be adapted, not
removed. A bug is found by scenarios (an unmet condition or a violated rule, not merely another
trace) or by random seeds. test_planted.py checks all bugs.
"""

from __future__ import annotations

import importlib
import inspect
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from types import CodeType, FunctionType
from typing import Any, Final

from tests.support.sim.gossip.checkers import Broken
from tests.support.sim.gossip.scenario import FOLDER, play
from tests.support.sim.gossip.seeds import Failed, run_seed

GOSSIP: Final = "supervisor.gossip"
SEEDS_MAX: Final = 300  # seeds to try from the first one that is known to find it


@dataclass(frozen=True, slots=True, kw_only=True)
class Bug:
    """One change. `where` is module:function or module:Class.method."""

    name: str
    where: str
    says: str
    lies: str
    stories: tuple[str, ...] = ()  # scenarios; one that finds it is enough
    # a seed that finds it; the test continues from there if the ring's behaviour has changed
    seeds: int | None = None

    def function(self) -> FunctionType:
        module, _, path = self.where.partition(":")
        found: Any = importlib.import_module(f"{GOSSIP}.{module}")
        for name in path.split("."):
            found = inspect.getattr_static(found, name)
        if isinstance(found, property):
            found = found.fget
        assert isinstance(found, FunctionType), self.where
        return found


@contextmanager
def planted(bug: Bug) -> Iterator[None]:
    """The production code with the bug."""
    function = bug.function()
    text = textwrap.dedent(inspect.getsource(function))
    assert text.count(bug.says) == 1, (
        f"{bug.name}: {bug.where} says {bug.says!r} {text.count(bug.says)} times"
    )
    space: dict[str, Any] = {}
    lines = text.splitlines(keepends=True)
    first = next(number for number, line in enumerate(lines) if line.startswith("def "))
    code = compile(
        "from __future__ import annotations\n" + "".join(lines[first:]).replace(bug.says, bug.lies),
        bug.where,
        "exec",
    )
    exec(code, function.__globals__ | {"__name__": "planted"}, space)
    (made,) = (each for each in space.values() if isinstance(each, FunctionType))
    before: CodeType = function.__code__
    function.__code__ = made.__code__
    try:
        yield
    finally:
        function.__code__ = before


def found_by_story(bug: Bug, story: str) -> str:
    """The evidence from a scenario; empty if there is none."""
    text = (FOLDER / f"{story}.txt").read_text()
    with planted(bug):
        try:
            trace = play(text)
        except Broken as broken:
            return str(broken)
        except Exception as error:  # noqa: BLE001 - that anything raises is a finding
            return f"{type(error).__name__}: {error}"
    return next((line for line in trace.splitlines() if line.startswith("NOT ")), "")


def found_by_seed(bug: Bug) -> str:
    """The first seed that finds it, with the evidence; empty if there is none."""
    first = bug.seeds or 0
    with planted(bug):
        for seed in range(first, first + SEEDS_MAX):
            try:
                run_seed(seed)
            except Failed as failed:
                return str(failed).splitlines()[0]
    return ""


BUGS: Final = (
    Bug(
        name="with equal incarnations the first word is kept, not the worse one",
        where="membership.members:supersedes",
        says="return received > stored",
        lies="return received[:2] > stored[:2]",
        stories=("paused_member",),
        seeds=54,
    ),
    Bug(
        name="a claim about oneself is not refuted",
        where="membership.member_state:MemberStates._refute",
        says="self.announce_self(claim.incarnation + 1, self.members.me.health_changed_at)",
        lies="pass",
        stories=("paused_member",),
        seeds=0,
    ),
    Bug(
        name="a restart does not win over its own past",
        where="membership.member_state:MemberStates.receive_announcement",
        says="if announcement[1:4] <= member.announcement[1:4]:",
        lies="if announcement[2:3] <= member.announcement[2:3]:",
        stories=("restart_wins", "restart_while_dead"),
        seeds=1,
    ),
    Bug(
        name="a duplicate packet is processed twice: no replay window",
        where="wire.replay:slide_window",
        says="    return None\n",
        lies="    return window\n",
        stories=("lossy",),
        seeds=0,
    ),
    Bug(
        name="a relay does not pass the answer on",
        where="membership.indirect_ping:Relays.handle_ack",
        says=(
            "self._packet_sender.send_to(\n"
            "        MessageKind.ACK, relay.requester, relay.seq, destination=relay.reply_to\n"
            "    )"
        ),
        lies="pass",
        stories=("one_way_link", "broken_link"),
    ),
    Bug(
        name="having slept is not noticed",
        where="engine.core.node:Node._recover_from_suspension",
        says="suspended_s = now - self._next_tick_at",
        lies="return",
        stories=("slept_through_an_objection",),
    ),
    Bug(
        name="facts are accepted from another author",
        where="records.records:Records._find_refusal",
        says="if record_type.is_fact and member_id(record.author) != key_info.member:",
        lies="if False:",
        stories=("forged_fact",),
    ),
    Bug(
        name="the history of a document has no bound",
        where="records.records:merge_versions",
        says="[:versions_kept]",
        lies="",
        stories=("history",),
        seeds=0,
    ),
    Bug(
        name="two bodies at one version are not ordered by their hash",
        where="records.records:merge_versions",
        says="set(candidates), key=lambda entry: (entry.version, entry.digest)",
        lies="dict.fromkeys(candidates), key=lambda entry: entry.version",
        stories=("compare_and_set",),
        seeds=0,
    ),
    Bug(
        name="a withdrawn record is not remembered",
        where="records.records:Records._add_version",
        says="if not self._fits_quota(slot, new_slot):",
        lies=(
            "if record.body is None:\n"
            "        return slot is not None "
            "and self._replace_slot(record.key, slot, None) is None\n"
            "    if not self._fits_quota(slot, new_slot):"
        ),
        stories=("withdrawn",),
        seeds=2,
    ),
    Bug(
        name="a goodbye is taken for a sign of life",
        where="membership.member_state:MemberStates._apply_newer_announcement",
        says="health = MemberHealth.DEPARTED",
        lies="health = MemberHealth.ALIVE",
        stories=("departure",),
        seeds=0,
    ),
    Bug(
        name="the forgotten come back with what a laggard says",
        where="membership.members:Members.bar",
        says="self._barred[member_id] = barred",
        lies="pass",
        stories=("forgotten_laggard",),
    ),
    Bug(
        name="news has no retransmit limit",
        where="formulas:retransmit_limit",
        says="return multiplier * ceil(log10(n + 1))",
        lies="return 1 << 30",
        stories=("shared_by_two",),
        seeds=0,
    ),
    Bug(
        name="further accusers do not confirm a suspicion",
        where="membership.suspicion:Suspicion.confirm",
        says="if self.is_fully_confirmed or accuser in self.accusers:",
        lies="if accuser:",
        stories=("paused_member", "ten_members"),
    ),
    Bug(
        name="the dead are never tried again",
        where="engine.core.node:Node._retry_dead_member",
        says="if dead:",
        lies="if False:",
        stories=("healed_partition",),
    ),
    Bug(
        name="a packet for another member is taken",
        where="engine.core.node:Node._identify_sender",
        says="packet.to != self._id and",
        lies="False and",
        stories=("stranger_on_address",),
    ),
    Bug(
        name="a copy of oneself is not recognised",
        where="membership.member_state:MemberStates._detect_clone",
        says="self.has_lost_identity = True",
        lies="return",
        stories=("restored_directory", "copied_directory"),
        seeds=1,
    ),
    Bug(
        name="dead is believed at once when it comes by push/pull",
        where="membership.member_state:MemberStates.receive_synced_claim",
        says=(
            "self._mark_suspect(\n"
            "            member,\n"
            "            accuser,\n"
            "            member.announcement.incarnation,\n"
            "            now,\n"
            "            reason,\n"
            "            use_short_timeout=True,\n"
            "            should_broadcast=False,\n"
            "        )"
        ),
        lies=(
            "self._mark_dead(member, accuser, member.announcement.incarnation, now, reason, "
            "should_broadcast=False)"
        ),
        stories=("hermit", "healed_partition"),
        seeds=487,
    ),
    Bug(
        name="a document's revision does not grow",
        where="records.records:Records.draft_document",
        says="version=RecordVersion(next_revision, 0)",
        lies="version=RecordVersion(max(current, 1), 0)",
        stories=("compare_and_set", "history"),
        seeds=0,
    ),
    Bug(
        name="push/pull gives nothing that the other lacks",
        where="records.records:Records.diff_bucket",
        says="return to_send, to_request",
        lies="return [], []",
        stories=("healed_partition",),
        seeds=0,
    ),
)
