"""Deliberate bugs (mutations) in the gossip code, which the ring simulator must detect.

Each bug replaces a snippet in the source of one production function. If that source changes,
planting fails, and the bug must be adapted rather than removed.

A bug is detected by a random seed or a scenario file. A scenario must violate an invariant or miss
a condition; a different trace is not enough. Other exceptions do not count, because they may
only mean that the mutation uses a name that no longer exists.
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

from tests.support.sim.gossip.checkers import InvariantError
from tests.support.sim.gossip.scenario import SCENARIO_DIR, run_scenario
from tests.support.sim.gossip.seeds import SeedError, run_seed

GOSSIP: Final = "supervisor.gossip"
SEEDS_MAX: Final = 300  # The number of seeds to try for each bug.


@dataclass(frozen=True, slots=True, kw_only=True)
class Bug:
    """A mutation of `target`, which has the form module:function or module:Class.method."""

    name: str
    target: str
    original: str
    replacement: str
    scenarios: tuple[str, ...] = ()  # At least one of these must detect the bug.
    # A seed known to detect the bug. Later seeds are tried if the ring's behavior has changed.
    first_seed: int | None = None

    def get_function(self) -> FunctionType:
        module, _, path = self.target.partition(":")
        target: Any = importlib.import_module(f"{GOSSIP}.{module}")
        for name in path.split("."):
            target = inspect.getattr_static(target, name)
        if isinstance(target, property):
            target = target.fget
        assert isinstance(target, FunctionType), self.target
        return target


@contextmanager
def plant_bug(bug: Bug) -> Iterator[None]:
    """Temporarily replace the function's code object, so that all importers see the bug."""
    function = bug.get_function()
    text = textwrap.dedent(inspect.getsource(function))
    assert text.count(bug.original) == 1, (
        f"{bug.name}: {bug.target} contains {bug.original!r} {text.count(bug.original)} times"
    )
    namespace: dict[str, Any] = {}
    lines = text.splitlines(keepends=True)
    first = next(number for number, line in enumerate(lines) if line.startswith("def "))
    code = compile(
        "from __future__ import annotations\n"
        + "".join(lines[first:]).replace(bug.original, bug.replacement),
        bug.target,
        "exec",
    )
    exec(code, function.__globals__ | {"__name__": "planted"}, namespace)
    (mutant,) = (value for value in namespace.values() if isinstance(value, FunctionType))
    original_code: CodeType = function.__code__
    function.__code__ = mutant.__code__
    try:
        yield
    finally:
        function.__code__ = original_code


def detect_with_scenario(bug: Bug, scenario: str) -> str:
    """Run a scenario with the bug, and return the failure, or "" if it passes."""
    text = (SCENARIO_DIR / f"{scenario}.txt").read_text()
    with plant_bug(bug):
        try:
            trace = run_scenario(text)
        except InvariantError as violation:
            return str(violation)
    return next((line for line in trace.splitlines() if line.startswith("NOT ")), "")


def detect_with_seeds(bug: Bug) -> str:
    """Run seeds with the bug, and return the first violated invariant, or "" if there is none."""
    first = bug.first_seed or 0
    with plant_bug(bug):
        for seed in range(first, first + SEEDS_MAX):
            try:
                run_seed(seed)
            except SeedError as failure:
                if isinstance(failure.__cause__, InvariantError):
                    return str(failure).splitlines()[0]
    return ""


BUGS: Final = (
    Bug(
        name="the worse health does not win at equal incarnations",
        target="membership.members:supersedes",
        original="return received > stored",
        replacement="return received[:2] > stored[:2]",
        scenarios=("paused_member",),
        first_seed=54,
    ),
    Bug(
        name="a claim about oneself is not refuted",
        target="membership.member_state:MemberStates._refute",
        original="self.announce_self(claim.incarnation + 1, self.members.me.health_changed_at)",
        replacement="pass",
        scenarios=("paused_member",),
        first_seed=0,
    ),
    Bug(
        name="a new generation does not supersede the previous one",
        target="membership.member_state:MemberStates.receive_announcement",
        original="if announcement[1:4] <= member.announcement[1:4]:",
        replacement="if announcement[2:3] <= member.announcement[2:3]:",
        scenarios=("restart_wins", "restart_while_dead"),
        first_seed=1,
    ),
    Bug(
        name="a duplicate packet is processed twice: no replay window",
        target="wire.replay:slide_window",
        original="    return None\n",
        replacement="    return window\n",
        scenarios=("lossy",),
        first_seed=0,
    ),
    Bug(
        name="a relay does not forward the ack",
        target="membership.indirect_ping:Relays.handle_ack",
        original=(
            "self._packet_sender.send_to(\n"
            "        MessageKind.ACK, relay.requester, relay.seq, destination=relay.reply_to\n"
            "    )"
        ),
        replacement="pass",
        scenarios=("one_way_link", "broken_link"),
    ),
    Bug(
        name="a suspension of the process is not detected",
        target="engine.core.node:Node._recover_from_suspension",
        original="suspended_s = now - self._next_tick_at",
        replacement="return",
        scenarios=("slept_through_an_objection",),
    ),
    Bug(
        name="facts are accepted from another author",
        target="records.records:Records._find_refusal",
        original="if record_type.is_fact and member_id(record.author) != key_info.member:",
        replacement="if False:",
        scenarios=("forged_fact",),
    ),
    Bug(
        name="the history of a document has no bound",
        target="records.records:merge_versions",
        original="[:versions_kept]",
        replacement="",
        scenarios=("history",),
        first_seed=0,
    ),
    Bug(
        name="two bodies at one version are not ordered by their hash",
        target="records.records:merge_versions",
        original="set(candidates), key=lambda entry: (entry.version, entry.digest)",
        replacement="dict.fromkeys(candidates), key=lambda entry: entry.version",
        scenarios=("compare_and_set",),
        first_seed=0,
    ),
    Bug(
        name="a withdrawn record is not remembered",
        target="records.records:Records._add_version",
        original="if not self._fits_quota(slot, new_slot):",
        replacement=(
            "if record.body is None:\n"
            "        return slot is not None "
            "and self._replace_slot(record.key, slot, None) is None\n"
            "    if not self._fits_quota(slot, new_slot):"
        ),
        scenarios=("withdrawn",),
        first_seed=2,
    ),
    Bug(
        name="a departing member is marked alive",
        target="membership.member_state:MemberStates._apply_newer_announcement",
        original="health = MemberHealth.DEPARTED",
        replacement="health = MemberHealth.ALIVE",
        scenarios=("departure",),
        first_seed=0,
    ),
    Bug(
        name="stale gossip resurrects forgotten members",
        target="membership.members:Members.bar",
        original="self._barred[member_id] = barred",
        replacement="pass",
        scenarios=("forgotten_laggard",),
    ),
    Bug(
        name="broadcasts have no retransmit limit",
        target="formulas:retransmit_limit",
        original="return multiplier * ceil(log10(n + 1))",
        replacement="return 1 << 30",
        scenarios=("shared_by_two",),
        first_seed=0,
    ),
    Bug(
        name="further accusers do not confirm a suspicion",
        target="membership.suspicion:Suspicion.confirm",
        original="if self.is_fully_confirmed or accuser in self.accusers:",
        replacement="if accuser:",
        scenarios=("paused_member", "ten_members"),
    ),
    Bug(
        name="dead members are never retried",
        target="engine.core.node:Node._retry_dead_member",
        original="if dead:",
        replacement="if False:",
        scenarios=("healed_partition",),
    ),
    Bug(
        name="a packet for another member is accepted",
        target="engine.core.node:Node._identify_sender",
        original="packet.to != self._id and",
        replacement="False and",
        scenarios=("stranger_on_address",),
    ),
    Bug(
        name="a member does not detect its clone",
        target="membership.member_state:MemberStates._detect_clone",
        original="self.has_lost_identity = True",
        replacement="return",
        scenarios=("restored_directory", "copied_directory"),
        first_seed=1,
    ),
    Bug(
        name="a death reported by push/pull skips the suspicion phase",
        target="membership.member_state:MemberStates.receive_synced_claim",
        original=(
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
        replacement=(
            "self._mark_dead(member, accuser, member.announcement.incarnation, now, reason, "
            "should_broadcast=False)"
        ),
        scenarios=("hermit", "healed_partition"),
        first_seed=None,
    ),
    Bug(
        name="a document's revision does not grow",
        target="records.records:Records.draft_document",
        original="version=RecordVersion(next_revision, 0)",
        replacement="version=RecordVersion(max(current, 1), 0)",
        scenarios=("compare_and_set", "history"),
        first_seed=0,
    ),
    Bug(
        name="push/pull does not transfer missing records",
        target="records.records:Records.diff_bucket",
        original="return to_send, to_request",
        replacement="return [], []",
        scenarios=("healed_partition",),
        first_seed=0,
    ),
)
