"""Check that the handwritten lists of keys in the reference match the parsers."""

import re
import tomllib
from collections import defaultdict

import pytest

from builder.plan.checks import HOOKS
from builder.plan.plan_toml import read_top
from builder.plan.source import SOURCE_TYPES
from builder.plan.table_reader import TableReader
from hart.runtime.probes import ProbeKind
from hart.template.vocabulary import HELPERS
from stead.files.project_file import ENVIRONMENT_KEYS, UNINHERITED_KEYS
from tests.support.paths import PROJECT


def read_section(page, heading):
    """Return the text between a heading and the next heading."""
    text = (PROJECT / "docs/reference" / page).read_text()
    return text.split(f"# {heading}\n")[1].partition("\n##")[0]


def find_names(text):
    """Return the first word of each code span."""
    return {span.partition(" ")[0] for span in re.findall(r"`([^`]+)`", text)}


def read_column(page, heading, column=1):
    rows = re.findall(r"^\|.*", read_section(page, heading), re.MULTILINE)
    return find_names("".join(row.split("|")[column] for row in rows))


def read_example(page, heading):
    return read_section(page, heading).split("```toml\n")[1].partition("```")[0]


@pytest.fixture
def find_accepted_keys(monkeypatch):
    """Return a function that parses a plan, and returns the valid keys by table name."""

    def find(text):
        keys = defaultdict(set)

        def record(reader):
            assert not reader.left, f"the example has unknown keys in {reader.words}"
            keys[".".join(reader.words)] |= reader.known

        monkeypatch.setattr(TableReader, "finish", record)
        read_top(TableReader(tomllib.loads(text), (), []))
        return dict(keys)

    return find


@pytest.mark.parametrize(
    ("page", "heading", "keys"),
    [
        ("projects.md", "Project file", ("name", *ENVIRONMENT_KEYS)),
        ("plan.md", "Hooks", HOOKS),
        ("plan.md", "Readiness probes and health checks", ProbeKind),
        ("building.md", "Sources", ("folder", "lock", *SOURCE_TYPES)),
    ],
)
def test_table_lists_exactly_the_accepted_keys(page, heading, keys):
    assert read_column(page, heading) == set(keys)


def test_uninherited_project_keys_are_listed():
    sentence = read_section("projects.md", "Environments").split("except")[1].partition(".")[0]
    assert find_names(sentence) == set(UNINHERITED_KEYS)


def test_every_template_helper_is_listed():
    assert HELPERS.keys() <= read_column("plan.md", "Templates", column=2)


def test_image_table_lists_exactly_the_accepted_keys(find_accepted_keys):
    accepted = find_accepted_keys(read_example("plan.md", "Images"))
    assert read_column("image-builds.md", "Keys") == accepted["image"]


def test_plan_example_shows_each_key_in_its_table(find_accepted_keys):
    """A key counts if it is set, is named in a comment, or has a table of its own."""
    text = read_example("plan.md", "Plan file keys") + read_example("building.md", "Build settings")
    words = defaultdict(set)
    for block in re.split(r"^\[+", text.replace(".nightly", ".worker"), flags=re.MULTILINE):
        table = block.partition("]")[0]
        words[table].update(re.findall(r"\w+", block))
        for parent, child in re.findall(r"([\w.]+)\.(\w+)\]", block):
            words[parent].add(child)
    words["service.timeouts"].update(HOOKS)
    words["source"] |= find_names(read_section("building.md", "Sources"))
    page = (PROJECT / "docs/reference/plan.md").read_text()
    words[""].update(re.findall(r"\[(\w+)[\].]", page), ["exposes"])
    # The example shows the keys only once for tables of the same kind.
    words["source.alternate"] = words["source"]
    for process in ("process.worker", "process.nightly"):
        words[process] = words["process.worker"]
        for table in ("limits", "health"):
            words[f"{process}.{table}"] = words[f"service.{table}"]
    assert [
        f"{table}.{key}"
        for table, keys in find_accepted_keys(text).items()
        for key in keys - words[table]
    ] == []
