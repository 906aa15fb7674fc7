"""Test the backward compatibility that docs/reference/compatibility.md promises.

`surface-*` lists the commands, routes and Python API of the previous release, and `observed-*` has
the keys and types of its output. `stored-*` has the data that each release wrote.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.support.released.observe import find_shape_changes, observe
from tests.support.released.releases import PREVIOUS, RELEASES
from tests.support.released.stored import StoredData, matches
from tests.support.released.surface import (
    Row,
    describe_signature_change,
    find_breaking_changes,
    list_surface,
    stable_modules,
)

HERE = Path(__file__).parent


def get_release_name(path: Path) -> str:
    return path.stem.partition("-")[2]


@pytest.fixture(scope="module")
def current_surface() -> list[Row]:
    return list_surface()


@pytest.mark.parametrize("release", sorted(HERE.glob("surface-*.jsonl")), ids=get_release_name)
def test_released_commands_routes_and_python_api_are_still_compatible(
    release: Path, current_surface: list[Row]
) -> None:
    released = [json.loads(line) for line in release.read_text().splitlines()]
    assert len(released) > 1000  # An empty recording would pass trivially.
    assert find_breaking_changes(released, current_surface) == []


def test_manual_lists_exactly_the_released_public_modules() -> None:
    released_names = {
        row["name"].partition(":")[0]
        for file in HERE.glob("surface-*.jsonl")
        for row in map(json.loads, file.read_text().splitlines())
        if row["kind"] in ("module", "class", "function")
    }
    assert released_names == stable_modules()


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ([["a", 1, False]], [["a", 1, False], ["b", 1, True]], ""),
        ([["a", 1, False]], [["a", 1, False], ["b", 1, False]], "needs b now"),
        ([["a", 1, False]], [], "has no parameter a any more"),
        ([["a", 1, True]], [["a", 1, False]], "needs a now"),
        ([["a", 1, False]], [["a", 3, False]], "takes a by keyword only now"),
        (
            [["a", 1, False], ["b", 1, False]],
            [["b", 1, False], ["a", 1, False]],
            "takes its arguments in another order",
        ),
        ([["a", 1, False]], [["args", 2, False], ["kwargs", 4, False]], ""),
    ],
)
def test_incompatible_signature_changes_are_detected(
    old: list[object], new: list[object], reason: str
) -> None:
    """Each parameter is written as [name, kind, has_default].

    The kinds are those of `inspect`: 1 is positional or keyword, 2 is *args, 3 is keyword-only, and
    4 is **kwargs. An empty reason means that the change is compatible.
    """
    assert describe_signature_change(old, new) == reason


def test_removed_keys_and_changed_types_are_detected() -> None:
    """Additional keys and null values are compatible."""
    released = {"a": "str", "b": [{"c": "number"}]}
    assert (
        find_shape_changes(released, {"a": "null", "b": [{"c": "number", "d": "str"}], "e": "str"})
        == []
    )
    assert find_shape_changes(released, {"b": [{"c": "str"}]}) == [
        ".a: is gone",
        ".b[].c: is str instead of number",
    ]


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_machine_readable_output_is_compatible_with_every_release(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This covers exit codes, JSON, HTTP responses, metadata, template data and hook variables."""
    # In every release, `pkg.env` omits the values that the supervisor's own environment has.
    for name in ("USER", "LOGNAME", "SHELL"):
        monkeypatch.delenv(name, raising=False)
    current = observe(tmp_path)
    for release in HERE.glob("observed-*.json"):
        differences = find_shape_changes(
            json.loads(release.read_text()), json.loads(json.dumps(current))
        )
        assert differences == [], release.name


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("checks_file", sorted(HERE.glob("stored-*.toml")), ids=get_release_name)
def test_data_stored_by_a_release_is_still_readable(checks_file: Path, tmp_path: Path) -> None:
    """The data includes depots, supervisor state, replicated records, keys and backups."""
    StoredData(checks_file, tmp_path).run_all_checks()


def test_each_release_has_all_recordings() -> None:
    """A missing file would silently disable the checks for that release."""
    assert (HERE / f"surface-{PREVIOUS}.jsonl").exists()
    assert (HERE / f"observed-{PREVIOUS}.json").exists()
    assert {path.name for path in HERE.glob("stored-*.tar.xz")} == {
        f"stored-{release}.tar.xz" for release in RELEASES
    }


@pytest.mark.parametrize(
    ("actual", "pattern", "is_match"),
    [
        ({"a": 1, "b": 2}, {"a": 1}, True),
        ({"a": 1}, {"a": 1, "b": 2}, False),
        ([{"a": 1}, {"a": 2}], [{"a": 1}], False),
        ([{"a": 2}, {"a": 1}], {"in_any_order": [{"a": 1}, {"a": 2}]}, True),
        ([{"a": 2}, {"a": 1}], {"in_any_order": [{"a": 1}]}, False),
        ([{"a": 2}, {"a": 1}], {"contains": [{"a": 1}]}, True),
        ([3, 2, 1], {"first": [3]}, True),
        # A text pattern does not match a list.
        ({"rows": ["holidays"]}, {"rows": {"text": "^holi"}}, False),
        ("holidays", {"text": "^holi"}, True),
        (88, {"at_least": 89}, False),
    ],
)
def test_pattern_matching_of_results(actual: object, pattern: object, is_match: bool) -> None:
    assert matches(actual, pattern) is is_match
