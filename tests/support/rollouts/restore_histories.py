"""Randomized testing of rollout restores on a simulated supervisor.

The harness makes random changes with the production code and records every second what each service
runs and which domains route to it. It then restores a random second and compares the result with
that recording. Restores become part of the history too.
"""

from __future__ import annotations

import math
from collections import Counter
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

from steadlib.errors import ConflictError, NotFoundError
from supervisor.base import clock
from tests.support.rollouts.restoring_supervisor import RestoreHarness, Running, restore_harness

ROLLING = {"api": "", "web": "api"}  # Maps each rolling service to the service that it binds to.
NAMES = (*ROLLING, "cache")


class History:
    """A random sequence of changes and restores.

    `counts` has the number of restores that succeeded (`restored`), that changed the state
    (`differed`), and that were `refused` because a rollout was in progress at the target time.
    """

    def __init__(self, harness: RestoreHarness, seed: int) -> None:
        self.harness, self.host, self.rng, self.seed = harness, harness.host, Random(seed), seed
        self.states_by_second: dict[int, dict[str, Running]] = {}
        # Intervals from a command to the end of its rollouts.
        self.busy_intervals: list[tuple[float, float]] = []
        self.number, self.counts = 1, Counter[str]()
        for name, binds in ROLLING.items():
            harness.load(name, binds=binds)
        harness.load("cache", strategy="none")
        self.host.wait(3)
        self.record_states(3)

    def read_states(self) -> dict[str, Running]:
        return {name: self.harness.running(name) for name in NAMES}

    def record_states(self, seconds: int) -> None:
        """Advance time, and record the state of all services every second."""
        for _ in range(seconds):
            second = math.floor(clock.wall()) + 1
            self.host.wait(second - clock.wall())
            self.states_by_second[second] = self.read_states()

    def is_changing(self) -> bool:
        rollouts = self.host.internals.rollouts
        changes = (
            rollouts.get_rollout(service.spec.service_group)
            for service in self.host.internals.services.values()
        )
        return any(change is not None and change.open for change in changes)

    def change(self) -> None:
        """Make one random change, which may fail or be superseded, aborted or rolled back."""
        harness, began, name = self.harness, clock.wall(), self.rng.choice([*ROLLING])
        self.number += 1
        config_text = f'word = "w{self.number}"\n'
        kind = self.rng.choice(
            [
                "release",
                "release",
                "word",
                "both",
                "routes",
                "bad",
                "replaced",
                "aborted",
                "undone",
                "at once",
                "kill",
            ]
        )
        if kind in ("release", "both", "bad", "replaced", "aborted"):
            fields: dict[str, Any] = {
                "both": {"body": config_text.encode()},
                "bad": {"body": b"crash = true\n"},
            }.get(kind, {})
            harness.deploy(name, self.number, binds=ROLLING[name], wait_s=0, **fields)
            if kind in ("replaced", "aborted"):
                self.record_states(1)
                with suppress(ConflictError):  # The rollout has already finished.
                    harness.configure(
                        name, config_text, wait_s=0
                    ) if kind == "replaced" else self.host.send_command("deploy abort", group=name)
        elif kind == "routes":
            harness.configure(name, f'web.domains = ["d{self.number}.example.org"]\n', wait_s=0)
        elif kind == "undone":
            # the last rollout is not done, or there is none
            with suppress(ConflictError, NotFoundError):
                self.host.send_command("deploy rollback", group=name)
        elif kind == "kill":
            self.host.kill_supervisor()
        else:
            harness.configure("cache" if kind == "at once" else name, config_text)
        while self.is_changing():
            self.record_states(1)
        self.busy_intervals.append((began, clock.wall()))
        self.record_states(self.rng.randint(2, 6))

    def restore(self) -> None:
        """Restore a random recorded second, and check the resulting state."""
        second, before, began = (
            self.rng.choice([*self.states_by_second]),
            self.read_states(),
            clock.wall(),
        )
        context = f"seed {self.seed}, second {second - min(self.states_by_second)}"
        try:
            self.harness.restore(clock.format_timestamp(second), despite=True)
        except ConflictError as error:
            if "a rollout was in progress at that time" not in error.cause or not any(
                start <= second <= end for start, end in self.busy_intervals
            ):
                raise AssertionError(f"{context}: {error}") from error
            self.counts["refused"] += 1
            return
        self.busy_intervals.append((began, clock.wall()))
        self.record_states(2)
        assert self.read_states() == self.states_by_second[second], (
            f"{context}: {self.read_states()} instead of {self.states_by_second[second]}"
        )
        self.counts.update(restored=1, differed=before != self.states_by_second[second])


def run_random_restores(path: Path, seed: int, *, changes: int, moments: int) -> Counter[str]:
    """Make `changes` random changes, then perform `moments` restores mixed with further changes.

    Return the counts, or raise AssertionError if a restore is not exact.
    """
    with restore_harness(path, min_healthy_time="1s") as harness:
        history = History(harness, seed)
        for _ in range(changes):
            history.change()
        while history.counts["restored"] < moments:
            history.restore()
            if history.rng.random() < 0.2:
                history.change()
        return history.counts
