"""Test the batches in which groups are validated, and the error for an invalid group."""

from types import SimpleNamespace

import pytest

from stead.apply.group_validation import BATCH_BYTES, split_by_size
from stead.files.combined_errors import refuse_all
from stead.plan.ring_checks import find_invalid_groups
from supervisor.fleet.planning_messages import GroupDraft, GroupVerdict
from tests.support.explanations import raises_explained

HALF = BATCH_BYTES // 2


@pytest.mark.parametrize(
    ("sizes", "batches"),
    [
        ([], []),
        ([0, 0], ["ab"]),
        ([HALF, HALF], ["ab"]),
        ([HALF, HALF, 1, 1], ["ab", "cd"]),
        ([BATCH_BYTES + 1], ["a"]),
        ([1, BATCH_BYTES + 1, 1], ["a", "b", "c"]),
    ],
)
def test_only_a_single_text_exceeds_the_size_of_a_batch(sizes, batches):
    texts = {name: "x" * size for name, size in zip("abcd", sizes, strict=False)}
    assert ["".join(batch) for batch in split_by_size(texts)] == batches


def test_a_size_is_measured_in_bytes():
    assert list(split_by_size({"a": "é" * HALF, "b": "x"})) == [["a"], ["b"]]


@pytest.mark.parametrize(
    ("draft", "tables"),
    [
        (GroupDraft(spec="spec"), ["[service.web]"]),
        (GroupDraft(), ['[config."web.default"]']),
        (GroupDraft(spec="spec", config="port = 1"), ["[service.web]", '[config."web.default"]']),
    ],
)
def test_the_error_for_an_invalid_group_names_its_tables(draft, tables):
    fleet, drafts = SimpleNamespace(source="fleet.toml"), {"web.default": draft}
    refuse_all(find_invalid_groups(fleet, drafts, {"web.default": GroupVerdict(config="")}))
    with raises_explained("config", "fleet.toml", "cause", *tables):
        refuse_all(
            find_invalid_groups(
                fleet, drafts, {"web.default": GroupVerdict(config="", error="cause")}
            )
        )
