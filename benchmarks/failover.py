"""Compare the lost writes and the write gaps of PostgreSQL under Stead and under Patroni.

    python benchmarks/failover.py [SCENARIO ...] [--layouts trio ...] [--systems stead ...]

Requires root. Patroni needs `patroni` and `etcd` on PATH:
`pip install 'patroni[etcd3]' 'psycopg[binary]'`, and etcd from conda-forge.

The scenarios are those of tests/support/plans/fault_scenarios.py. Both systems run the same
PostgreSQL with their default timing, and each host has a network namespace. Stead has its default
settings, and Patroni has `synchronous_mode`. One client writes a numbered row every 50 ms, and
reconnects after 2 s without a response. One cluster runs at a time, and the systems take turns.

The exit code is 1 if Stead fails a scenario or loses an acknowledged write.
"""

from __future__ import annotations

import argparse
import os
import random
import shutil
import statistics
import sys
import time
import traceback
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.patroni_cluster import PatroniCluster
from benchmarks.private_mounts import enter_private_mounts
from benchmarks.quick import parse_arguments
from benchmarks.report.figure import RATIO, format_sides, record
from supervisor.base import clock
from tests.support.plans import fault_scenarios
from tests.support.plans.cluster_clients import CLIENT_ERRORS
from tests.support.plans.fault_cluster import FaultCluster, Layout, SteadCluster
from tests.support.plans.fault_scenarios import LASTING_SCENARIOS, SCENARIOS


class Case(NamedTuple):
    scenario: Callable[[FaultCluster], None]
    layout: Layout

    def __str__(self) -> str:
        return f"{self.scenario.__name__}, {self.layout}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Trial:
    """One run of a case. `lost` is None if no leader was left that could be read."""

    gap_s: float
    lost: int | None
    load: float
    failure: str


type Results = Mapping[Case, Mapping[str, Sequence[Trial]]]

SYSTEMS: dict[str, type[FaultCluster]] = {"stead": SteadCluster, "patroni": PatroniCluster}
# The name of each event, and the goal for its gap relative to Patroni's.
GOALS = {
    Case(fault_scenarios.leader_steps_down, Layout.TRIO): ("handover", 0.33),
    Case(fault_scenarios.leader_freezes, Layout.TRIO): ("freeze", 0.7),
}
GOAL_REPEATS = 5
# Patroni's pair has a third etcd member, so it fails over where this scenario requires silence.
STEAD_ONLY = {fault_scenarios.leader_of_two_is_lost}
BATCH_SIZE = 4  # The cases that share a cluster before the other system has its turn.
DEADLINE_S = 120  # Four times Patroni's TTL, for each wait of a scenario.
VOTING_DELAY_S = 21  # Stead's electors do not vote for this long after a start.
RENEWAL_INTERVAL_S = 10  # Both systems renew their lease about this often.
FAILURES = (AssertionError, *CLIENT_ERRORS)


def log(text: str) -> None:
    print(time.strftime("%T"), text, flush=True)


def select_cases(names: Sequence[str], layouts: Sequence[str], repeats: int | None) -> list[Case]:
    """Return the cases in the order of their runs, which begins with those that have a goal."""
    cases = [
        Case(scenario, layout)
        for layout in reversed(Layout)
        for scenario, its_layouts, _ in SCENARIOS
        if layout in its_layouts and layout in layouts and scenario.__name__ in names
    ]
    with_goal = [case for case in cases if case in GOALS]
    others = [case for case in cases if case not in GOALS]
    return with_goal * (repeats or GOAL_REPEATS) + others * (repeats or 1)


def split_into_batches(cases: Sequence[Case]) -> Iterator[list[Case]]:
    """Group the cases that can follow each other on one cluster."""
    batch: list[Case] = []
    for case in cases:
        if batch and (
            len(batch) == BATCH_SIZE
            or batch[-1].layout is not case.layout
            or batch[-1].scenario in LASTING_SCENARIOS
        ):
            yield batch
            batch = []
        batch.append(case)
    if batch:
        yield batch


def count_lost_writes(lab: FaultCluster) -> int:
    """Start what is off, and count the acknowledged writes that the leader then lacks."""
    lab.boot_members()
    lab.await_client()
    acknowledged = set(lab.acknowledged)
    stored = lab.until("the leader responds", lambda: lab.call_client(lab.find_leader(), "read"))
    return len(acknowledged - stored)


def run_trial(lab: FaultCluster, case: Case) -> Trial:
    began_at, lost, errors = clock.now(), None, []
    try:
        case.scenario(lab)
    except FAILURES as error:
        errors.append(error)
    load = os.getloadavg()[0]
    try:
        lost = count_lost_writes(lab)
        if not lost and not errors:
            lab.restore()
            lab.await_synchronous()
            lab.await_client()
    except FAILURES as error:
        errors.append(error)
    # A gap that has not ended counts until now.
    times = [began_at, *(at for at, _, _ in lab.writes if at > began_at), clock.now()]
    gap_s = max(later - earlier for earlier, later in pairwise(times))
    failure = describe_failure(errors[0]) if errors else ""
    return Trial(gap_s=gap_s, lost=lost, load=load, failure=failure)


def describe_failure(error: Exception) -> str:
    """Return the failed statement of the scenario or cluster, and the start of the message."""
    statement = traceback.extract_tb(error.__traceback__)[1].line
    return f"{statement}: {str(error).partition('\n')[0][:120]}"


def run_batch(
    system: str, batch: Sequence[Case], phases_s: Sequence[float], logs: Path | None
) -> Iterator[tuple[Case, Trial]]:
    """Run the cases on one cluster, which is replaced after a failure or a loss.

    Each case starts after its pause in `phases_s`, which varies the age of the lease.
    """
    remaining = [
        (case, phase_s)
        for case, phase_s in zip(batch, phases_s, strict=True)
        if system == "stead" or case.scenario not in STEAD_ONLY
    ]
    while remaining:
        log(f"{system}: creating a cluster")
        with (
            TemporaryDirectory(prefix="stead-failover-") as directory,
            keep_logs(Path(directory), logs, system),
            SYSTEMS[system].start(Path(directory), batch[0].layout) as lab,
        ):
            lab.deadline_s = DEADLINE_S
            while remaining:
                case, phase_s = remaining.pop(0)
                lab.await_synchronous()
                lab.pass_time(max(0, lab.booted_at + VOTING_DELAY_S - clock.now()) + phase_s)
                lab.read_roles()
                log(f"{system}: {case}: h{lab.leader} leads")
                trial = run_trial(lab, case)
                yield case, trial
                if trial.failure or trial.lost:
                    break


@contextmanager
def keep_logs(directory: Path, logs: Path | None, system: str) -> Iterator[None]:
    """Copy a cluster's logs to a new directory in `logs` afterwards."""
    name = f"{time.strftime('%H%M%S')}-{system}"
    try:
        yield
    finally:
        if logs is not None:
            for path in directory.glob("**/*.log"):
                target = logs / name / path.relative_to(directory)
                target.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(path, target)


def format_cells(trials: Sequence[Trial]) -> list[str]:
    """Return the total of lost writes, the median of the longest gaps, and the median load."""
    if not trials:
        return ["", "", ""]
    losses = [trial.lost for trial in trials]
    gap = f"{statistics.median(trial.gap_s for trial in trials):.2f} s"
    return [
        "unknown" if None in losses else str(sum(losses)),
        f"{gap}, failed" if any(trial.failure for trial in trials) else gap,
        f"{statistics.median(trial.load for trial in trials):.1f}",
    ]


def format_table(results: Results) -> str:
    header = ["Scenario"]
    for system in SYSTEMS:
        header += [f"{system.title()}: lost writes", "Longest gap", "Load"]
    rows = [header, ["---"] * len(header)]
    for case, trials in results.items():
        cells = [cell for system in SYSTEMS for cell in format_cells(trials.get(system, ()))]
        rows.append([str(case), *cells])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def record_goals(results: Results) -> None:
    for case, (event, goal) in GOALS.items():
        gaps_s = {
            system: [trial.gap_s for trial in trials]
            for system, trials in results.get(case, {}).items()
            if not any(trial.failure for trial in trials)  # A refused handover has no gap.
        }
        for system, samples in gaps_s.items():
            record(f"write gap in a {event}, {system.title()}", samples, "s")
        if gaps_s.keys() == SYSTEMS.keys():
            ratio = statistics.median(gaps_s["stead"]) / statistics.median(gaps_s["patroni"])
            label = f"write gap in a {event}, Stead relative to Patroni"
            print(f"{label}: {ratio:.2f} (goal: at most {goal})")
            sides = format_sides(zip(gaps_s["stead"], gaps_s["patroni"], strict=True), "s")
            record(label, [ratio], RATIO, at_most=goal, sides=sides)


def parse_options() -> argparse.Namespace:
    names = [scenario.__name__ for scenario, _, _ in SCENARIOS]
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "scenarios", nargs="*", choices=names, default=names, metavar="SCENARIO", help="%(choices)s"
    )
    layouts = [layout.value for layout in Layout]
    parser.add_argument("--layouts", nargs="+", choices=layouts, default=layouts)
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=list(SYSTEMS))
    parser.add_argument(
        "--repeats",
        type=int,
        metavar="N",
        help=f"runs of each scenario (default: {GOAL_REPEATS} if it has a goal, and otherwise 1)",
    )
    parser.add_argument("--logs", type=Path, metavar="DIR", help="keep the hosts' logs here")
    options = parse_arguments(
        parser, scenarios=["leader_steps_down"], layouts=layouts, systems=["stead"], repeats=1
    )
    if options.repeats is not None and options.repeats < 1:
        parser.error("--repeats must be at least 1")
    return options


def main() -> int:
    options = parse_options()
    if not (cases := select_cases(options.scenarios, options.layouts, options.repeats)):
        sys.exit("the table has none of these scenarios with these layouts; omit --layouts")
    if "patroni" in options.systems and not all(map(shutil.which, ("patroni", "etcd"))):
        sys.exit("the comparison requires patroni and etcd on PATH; or pass --systems stead")
    enter_private_mounts()
    results = defaultdict[Case, dict[str, list[Trial]]](dict)
    random_source = random.Random(1)  # noqa: S311
    try:
        for batch in split_into_batches(cases):
            phases_s = [random_source.uniform(0, RENEWAL_INTERVAL_S) for _ in batch]
            for system in dict.fromkeys(options.systems):
                for case, trial in run_batch(system, batch, phases_s, options.logs):
                    results[case].setdefault(system, []).append(trial)
                    lost, gap, load = format_cells([trial])
                    log(f"{system}: {case}: {lost} lost, gap {gap}, load {load} {trial.failure}")
    finally:
        print(format_table(results))  # An interrupted run shows what it has.
    record_goals(results)
    own_trials = [trial for trials in results.values() for trial in trials.get("stead", ())]
    return int(any(trial.failure or trial.lost for trial in own_trials))


if __name__ == "__main__":
    sys.exit(main())
