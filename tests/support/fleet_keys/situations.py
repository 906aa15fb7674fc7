"""Take one key through the five situations, and compare Stead's exit codes with the observer.

1. Set the key, 2. change it and 3. remove it. Both commands exit with 0, and the effect is seen.
4. Let it name something that does not exist. `apply` fails. Either it has changed nothing, or
   `status --check` fails too.
5. Remove its effect by hand. Each command exits with 0 if and only if the effect is back.
"""

from __future__ import annotations

import tomllib
from copy import deepcopy
from subprocess import CompletedProcess
from typing import Any, Protocol

from steadlib.errors import EXIT_DIFFERS
from tests.support.fleet_keys.row import REQUIRED, Edit, Meaningless, Row

type Document = dict[str, Any]


class Stage(Protocol):
    """A fleet on which a row runs. `file` is a valid fleet file for it."""

    file: str

    def apply(self, document: Document) -> CompletedProcess[str]: ...

    def check(self) -> CompletedProcess[str]:
        """Run `stead fleet status --check`."""

    def read_revision(self) -> object:
        """Return the number of the last published revision."""

    def settle(self) -> None:
        """Give the hosts the time to notice a manual change."""

    def repair(self) -> None:
        """Take back whatever manual change `apply` has left."""


def merge(document: Document, changes: Document) -> Document:
    merged = deepcopy(document)
    for key, value in changes.items():
        is_table = isinstance(value, dict) and isinstance(merged.get(key), dict)
        merged[key] = merge(merged[key], value) if is_table else value
    return merged


class Situations:
    def __init__(self, row: Row, stage: Stage) -> None:
        self._row, self._stage = row, stage
        self._base = merge(tomllib.loads(stage.file), tomllib.loads(row.file))
        self._disagreements: list[str] = []

    def run(self) -> None:
        row, (first, second) = self._row, self._row.values
        row.prepare(self._stage)
        if row.unset is not REQUIRED:
            self._expect_effect("before", None, row.unset)
        self._expect_effect("set", *first)
        self._expect_effect("change", *second)
        for value in () if isinstance(row.dangling, Meaningless) else row.dangling:
            self._expect_failure(f"name {value}", value, *second)
        if row.unset is REQUIRED:
            self._expect_failure("remove", None, *second)
        else:
            self._expect_effect("remove", None, row.unset)
        for number, undo in enumerate(() if isinstance(row.undo, Meaningless) else row.undo, 1):
            self._expect_effect("set again", *first)
            undo(self._stage)
            self._stage.settle()
            self._expect_agreement(f"manual removal {number}", *first)
            self._stage.repair()
        assert not self._disagreements, "\n".join(self._disagreements)

    def _build(self, value: object) -> Document:
        """Return the file in which the key has a value, or is absent if that is None."""
        if isinstance(value, Edit):
            return merge(self._build(self._row.values[1][0]), tomllib.loads(value.text))
        value = self._row.without if value is None else value
        table = document = deepcopy(self._base)
        *parents, key = self._row.get_path()
        for name in parents:
            table = table.get(name, {}) if value is None else table.setdefault(name, {})
        table.pop(key, None)
        if value is not None:
            table[key] = value
        return document

    def _expect_effect(self, situation: str, value: object, effect: object) -> None:
        applied = self._stage.apply(self._build(value))
        self._compare(situation, "apply", applied, is_met=True)
        self._compare(situation, "status", self._stage.check(), is_met=True)
        self._require(situation, effect)

    def _expect_failure(self, situation: str, value: object, kept: object, effect: object) -> None:
        revision = self._stage.read_revision()
        applied = self._stage.apply(self._build(value))
        self._compare(situation, "apply", applied, is_met=False)
        checked = self._stage.check()
        if self._stage.read_revision() == revision:
            self._compare(f"{situation}, refused", "status", checked, is_met=True)
            self._require(f"{situation}, refused", effect)
        else:
            self._compare(situation, "status", checked, is_met=False)
            self._expect_effect(f"{situation}, reverted", kept, effect)

    def _expect_agreement(self, situation: str, value: object, effect: object) -> None:
        checked = self._stage.check()
        self._compare(situation, "status", checked, is_met=self._observe() == effect)
        applied, checked = self._stage.apply(self._build(value)), self._stage.check()
        is_met = self._observe() == effect
        self._compare(f"{situation}, applied", "apply", applied, is_met=is_met)
        self._compare(f"{situation}, applied", "status", checked, is_met=is_met)

    def _observe(self) -> object:
        return self._row.observe(self._stage)

    def _require(self, situation: str, effect: object) -> None:
        if (observed := self._observe()) != effect:
            self._disagreements.append(f"{situation}: observed {observed!r} instead of {effect!r}")

    def _compare(
        self, situation: str, command: str, result: CompletedProcess[str], *, is_met: bool
    ) -> None:
        code = result.returncode
        # The codes 1 and 2 of `status` would mean that the command itself is broken.
        is_failure = code == EXIT_DIFFERS if command == "status" else code > 1
        if not (code == 0 if is_met else is_failure):
            self._disagreements.append(
                f"{situation}: {command} exited with {code}, although the file is "
                f"{'' if is_met else 'not '}in force\n{result.stderr[-600:]}"
            )
