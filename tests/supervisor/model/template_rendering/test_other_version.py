"""Tests for telling real input changes from rendering differences between two Stead versions."""

from __future__ import annotations

import pytest

from supervisor.model.storage.record import RunRecord
from supervisor.model.template_rendering.other_version import (
    find_differing_files,
    find_differing_inputs,
)

INPUTS = {"configuration": "c", "address": "a", "members": "m"}


@pytest.mark.parametrize(
    ("record", "differing"),
    [
        # If digests were recorded, the revision is ignored.
        (RunRecord(by="0.5.0", inputs=INPUTS, revision=1, term=7), set()),
        (RunRecord(by="0.5.0", inputs=INPUTS, revision=1, term=6), {"leader"}),
        (
            RunRecord(by="0.5.0", inputs={**INPUTS, "configuration": "other"}, revision=1, term=7),
            {"configuration"},
        ),
        (
            RunRecord(by="0.5.0", inputs={**INPUTS, "a later version's": "x"}, revision=1, term=7),
            set(),
        ),
        # Without digests, the revision is compared, and the members are assumed to have changed.
        (RunRecord(by="0.5.0", revision=2, term=7), {"members"}),
        (RunRecord(by="0.5.0", revision=1, term=7), {"members", "configuration"}),
    ],
)
def test_inputs_changed_since_another_version_rendered_are_found(
    record: RunRecord, differing: set[str]
) -> None:
    """The record describes the last rendering, and is compared with the current values.

    `by` is the Stead version, `inputs` holds digests, `revision` is the configuration version and
    `term` is the leader term.
    """
    assert find_differing_inputs(record, revision=2, term=7, inputs=INPUTS) == differing


def test_files_rendered_by_only_one_version_are_ignored() -> None:
    assert find_differing_files(
        {"hooks/run": "1", "config/a": "1", "config/b": "1"},
        {"hooks/run": "2", "config/a": "1", "hooks/new": "1"},
    ) == ["hooks/run"]
