"""What a release offered keeps working, and what it stored opens completely:
docs/reference/compatibility.md.
"""

from __future__ import annotations

import json
from importlib import import_module
from pathlib import Path

import pytest

from tests.support.released.observe import missing, observe
from tests.support.released.releases import RELEASES
from tests.support.released.stored import StoredData, matches
from tests.support.released.surface import Row, broken_call, faults, stable_modules, surface

HERE = Path(__file__).parent


def release_of(path: Path) -> str:
    return path.stem.partition("-")[2]


CORRECTED = {  # what was wrong
    # a relocatable package named its builder's root; without the file it is /hab
    ".package.files.BUILD_ROOT: is gone",
}


@pytest.fixture(scope="module")
def current_surface() -> list[Row]:
    return surface()


@pytest.mark.parametrize("release", sorted(HERE.glob("surface-*.jsonl")), ids=release_of)
def test_commands_routes_and_python_names_of_a_release_can_be_used(
    release: Path, current_surface: list[Row]
) -> None:
    """With the arguments that they took then."""
    released = [json.loads(line) for line in release.read_text().splitlines()]
    assert len(released) > 1000
    assert faults(released, current_surface) == []


def test_the_manual_lists_the_modules_whose_names_a_release_promised() -> None:
    """And no others. What a module is called now counts: its former path leads there, and a package
    is the path of several.
    """
    named = {
        row["name"].partition(":")[0]
        for file in HERE.glob("surface-*.jsonl")
        for row in map(json.loads, file.read_text().splitlines())
        if row["kind"] in ("class", "function")
    }
    now = [import_module(module) for module in named]
    assert {
        module.__name__ for module in now if not hasattr(module, "__path__")
    } == stable_modules()


@pytest.mark.parametrize(
    ("was", "now", "why"),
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
def test_a_changed_signature_is_found_where_a_caller_would_fail(
    was: list[object], now: list[object], why: str
) -> None:
    """Optional additions are fine."""
    assert broken_call(was, now) == why


def test_a_lost_key_and_another_type_are_found() -> None:
    """More keys are fine, and a value that is null now was allowed to be."""
    released = {"a": "str", "b": [{"c": "number"}]}
    assert missing(released, {"a": "null", "b": [{"c": "number", "d": "str"}], "e": "str"}) == []
    assert missing(released, {"b": [{"c": "str"}]}) == [
        ".a: is gone",
        ".b[].c: is str instead of number",
    ]


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_programs_see_what_they_saw_of_a_release(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Exit codes, JSON keys, the depot's and the gateway's answers, metafiles, plan fields,
    template data, hooks with their variables.
    """
    # In every release, `pkg.env` omits the values that the supervisor's own environment has.
    for name in ("USER", "LOGNAME", "SHELL"):
        monkeypatch.delenv(name, raising=False)
    present = observe(tmp_path)
    for release in HERE.glob("observed-*.json"):
        lost = missing(json.loads(release.read_text()), json.loads(json.dumps(present)))
        assert [each for each in lost if each not in CORRECTED] == [], release.name


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("questions", sorted(HERE.glob("stored-*.toml")), ids=release_of)
def test_stored_data_of_a_release_opens_completely(questions: Path, tmp_path: Path) -> None:
    """Depots, roots of supervisors, documents of the ring, keys and backups."""
    StoredData(questions, tmp_path).open()


def test_each_release_has_all_files() -> None:
    """One that lacks a file would not be checked."""
    for kind, ending in (
        ("surface", "jsonl"),
        ("observed", "json"),
        ("stored", "toml"),
        ("stored", "tar.xz"),
    ):
        assert {path.name for path in HERE.glob(f"{kind}-*.{ending}")} == {
            f"{kind}-{release}.{ending}" for release in RELEASES
        }


@pytest.mark.parametrize(
    ("answer", "wanted", "fits"),
    [
        ({"a": 1, "b": 2}, {"a": 1}, True),
        ({"a": 1}, {"a": 1, "b": 2}, False),
        ([{"a": 1}, {"a": 2}], [{"a": 1}], False),
        ([{"a": 2}, {"a": 1}], {"in_any_order": [{"a": 1}, {"a": 2}]}, True),
        ([{"a": 2}, {"a": 1}], {"in_any_order": [{"a": 1}]}, False),
        ([{"a": 2}, {"a": 1}], {"contains": [{"a": 1}]}, True),
        ([3, 2, 1], {"first": [3]}, True),
        ({"rows": ["holidays"]}, {"rows": {"text": "^holi"}}, False),
        ("holidays", {"text": "^holi"}, True),
        (88, {"at_least": 89}, False),
    ],
)
def test_a_part_of_an_answer_is_compared(answer: object, wanted: object, fits: bool) -> None:
    assert matches(answer, wanted) is fits
