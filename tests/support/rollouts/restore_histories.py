"""Random histories on a simulated supervisor, and restores to random moments of them.

Commands, rollouts, histories and restores are the production code. The record to compare with is
made each second from what the processes were started with, and from the routes of a web server.
Restores become a part of the history.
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
from tests.support.rollouts.restoring_supervisor import Running, Scene, scene

ROLLING = {"api": "", "web": "api"}  # with what each is bound to
NAMES = (*ROLLING, "cache")


class History:
    """`counts`: moments that were `restored`, of which `differed` from the present, and those
    `refused` as in the middle of a change.
    """

    def __init__(self, made: Scene, seed: int) -> None:
        self.made, self.host, self.chance, self.seed = made, made.host, Random(seed), seed
        self.ran: dict[int, dict[str, Running]] = {}
        self.busy: list[tuple[float, float]] = []  # from a command to the end of its rollouts
        self.number, self.counts = 1, Counter[str]()
        for name, binds in ROLLING.items():
            made.load(name, binds=binds)
        made.load("cache", strategy="none")
        self.host.wait(3)
        self.watch(3)

    def now(self) -> dict[str, Running]:
        return {name: self.made.running(name) for name in NAMES}

    def watch(self, seconds: int) -> None:
        for _ in range(seconds):
            second = math.floor(clock.wall()) + 1
            self.host.wait(second - clock.wall())
            self.ran[second] = self.now()

    def is_changing(self) -> bool:
        rollouts = self.host.inside.rollouts
        changes = (
            rollouts.get_rollout(service.spec.service_group)
            for service in self.host.inside.services.values()
        )
        return any(change is not None and change.open for change in changes)

    def change(self) -> None:
        """One change, which may fail, be replaced, cancelled or undone."""
        made, began, name = self.made, clock.wall(), self.chance.choice([*ROLLING])
        self.number += 1
        word = f'word = "w{self.number}"\n'
        kind = self.chance.choice(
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
            more: dict[str, Any] = {
                "both": {"body": word.encode()},
                "bad": {"body": b"crash = true\n"},
            }.get(kind, {})
            made.deploy(name, self.number, binds=ROLLING[name], wait_s=0, **more)
            if kind in ("replaced", "aborted"):
                self.watch(1)
                with suppress(ConflictError):  # it is over already
                    made.configure(name, word, wait_s=0) if kind == "replaced" else self.host.ask(
                        "deploy abort", group=name
                    )
        elif kind == "routes":
            made.configure(name, f'web.domains = ["d{self.number}.example.org"]\n', wait_s=0)
        elif kind == "undone":
            # the last rollout is not done, or there is none
            with suppress(ConflictError, NotFoundError):
                self.host.ask("deploy rollback", group=name)
        elif kind == "kill":
            self.host.kill_supervisor()
        else:
            made.configure("cache" if kind == "at once" else name, word)
        while self.is_changing():
            self.watch(1)
        self.busy.append((began, clock.wall()))
        self.watch(self.chance.randint(2, 6))

    def restore(self) -> None:
        """To a random second of the record."""
        second, before, began = self.chance.choice([*self.ran]), self.now(), clock.wall()
        where = f"seed {self.seed}, second {second - min(self.ran)}"
        try:
            self.made.restore(clock.format_timestamp(second), despite=True)
        except ConflictError as error:
            if "a rollout was in progress at that time" not in error.cause or not any(
                start <= second <= end for start, end in self.busy
            ):
                raise AssertionError(f"{where}: {error}") from error
            self.counts["refused"] += 1
            return
        self.busy.append((began, clock.wall()))
        self.watch(2)
        assert self.now() == self.ran[second], (
            f"{where}: {self.now()} instead of {self.ran[second]}"
        )
        self.counts.update(restored=1, differed=before != self.ran[second])


def restore_moments(path: Path, seed: int, *, changes: int, moments: int) -> Counter[str]:
    """One history with so many changes first, and further ones between the restores.
    AssertionError: one was not exact.
    """
    with scene(path, min_healthy_time="1s") as made:
        history = History(made, seed)
        for _ in range(changes):
            history.change()
        while history.counts["restored"] < moments:
            history.restore()
            if history.chance.random() < 0.2:
                history.change()
        return history.counts
