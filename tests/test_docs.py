"""Check that the documentation matches the code: its commands, paths, links and examples."""

import re
import tomllib
from pathlib import Path

import pytest

from benchmarks.report.page import loads, render_page
from benchmarks.report.programs import PROGRAMS
from benchmarks.report.run import PAGES, RESULTS_FILE
from builder.plan.plan_toml import PLACES, read_plan
from depot.routes import proxy_said
from hart.checks.core.check_file import read_checks
from hart.checks.core.kinds import COMMON_SETTINGS, KINDS, TEXT_OPERATORS
from steadlib.about import PACKAGE_DIRS
from tests.support.documented_commands import assert_commands_exist
from tests.support.paths import PROJECT

DOCUMENTS = [
    *(PROJECT / "docs").rglob("*.md"),
    *(
        page
        for pattern in ("*.md", "benchmarks/*.md", "examples/**/*.md", "plans/*/*.md")
        for page in PROJECT.glob(pattern)
    ),
]


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: str(path.relative_to(PROJECT)))
def test_commands_in_documents_exist(document: Path) -> None:
    assert_commands_exist(document.read_text())


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: str(path.relative_to(PROJECT)))
def test_files_and_links_in_documents_exist(document: Path) -> None:
    """This covers repository paths in backticks, relative links and their anchors."""
    text = document.read_text()
    for name in re.findall(
        r"`((?:hart|builder|depot|supervisor|steadlib|stead(?=/(?:cli|aws|project))|tests|examples|docs|plans|requirements)/[\w./-]*)`",
        text,
    ):
        assert (PROJECT / name).exists(), name
    for target, anchor in re.findall(r"\]\(([^)#:]*)(?:#([^)]*))?\)", text):
        page = document.parent / target if target else document
        assert page.exists(), target
        assert not anchor or anchor in list_anchors(page.read_text()), f"{target}#{anchor}"


def list_anchors(text: str) -> set[str]:
    """Return the anchors that GitHub generates for a page's headings."""
    headings = re.findall(
        r"^#+ (.*)$",
        re.sub(r"^```.*?^```$", "", text, flags=re.MULTILINE | re.DOTALL),
        re.MULTILINE,
    )
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_pages_mentioned_in_the_source_exist() -> None:
    directories = (
        "hart",
        "builder",
        "depot",
        "supervisor",
        "stead",
        "steadlib",
        "tests",
        "examples",
        "plans",
        "benchmarks",
    )
    files = [
        PROJECT / "pyproject.toml",
        *(file for directory in directories for file in (PROJECT / directory).rglob("*.*")),
    ]
    mentioned = {
        (page, str(file.relative_to(PROJECT)))
        for file in files
        if file.suffix in (".py", ".toml", ".bash", ".service", ".md")
        for page in re.findall(r"\bdocs/[\w/-]+\.md\b", file.read_text())
    }
    assert [(page, file) for page, file in sorted(mentioned) if not (PROJECT / page).exists()] == []


def test_python_files_mentioned_in_the_source_exist() -> None:
    """A mention such as `release.py` must match the end of a path in the repository."""
    source = [
        *(
            file
            for directory in ("hart", "builder", "depot", "supervisor", "stead", "steadlib")
            for file in (PROJECT / directory).rglob("*.py")
        ),
    ]
    known = (
        "\n".join(
            f"/{file.relative_to(PROJECT)}"
            for file in [*source, *(PROJECT / "tests").rglob("*.py")]
        )
        + "\n"
    )
    mentioned = {
        (name, str(file.relative_to(PROJECT)))
        for file in source
        # These modules mention files of other projects.
        if "detect" not in file.parts
        and file.name != "build_tools.py"
        and file.parent.name not in ("lock", "packaged_python")
        for name in re.findall(r"(?<![\w.])[a-z_]+(?:/[a-z_]+)*\.py\b", file.read_text())
    }
    known += "/os.py\n/_manylinux.py\n"  # These are in the library of a packaged Python.
    assert [mention for mention in sorted(mentioned) if f"/{mention[0]}\n" not in known] == []


def test_the_index_lists_every_page() -> None:
    """Readers of the plain Markdown files have no navigation other than the index."""
    docs = PROJECT / "docs"
    index = (docs / "index.md").read_text()
    assert [
        page.name
        for page in sorted(docs.glob("*/*.md"))
        if f"({page.relative_to(docs)})" not in index
    ] == []


@pytest.mark.parametrize("component", ["stead", "supervisor"])
def test_architecture_page_shows_the_enforced_layers(component: str) -> None:
    page = (PROJECT / "docs" / "internals" / "architecture.md").read_text()
    (block,) = re.findall(rf"^```text\n{component}/\n((?:  .*\n)+)```", page, re.MULTILINE)
    # Two spaces separate the directories of a layer, and at least three precede its description.
    shown = [set(line.strip().split("   ")[0].split()) for line in block.splitlines()]
    settings = tomllib.loads((PROJECT / "pyproject.toml").read_text())["tool"]["importlinter"]
    (contract,) = (item for item in settings["contracts"] if item.get("containers") == [component])
    directories = {file.parent.name for file in (PROJECT / component).glob("*/*.py")}
    enforced = [directories.intersection(layer.split(" | ")) for layer in contract["layers"]]
    assert shown == [layer for layer in enforced if layer]


def test_every_directory_says_what_it_contains() -> None:
    """The architecture page refers new contributors to these docstrings."""
    directories = {
        file.parent for component in PACKAGE_DIRS for file in (PROJECT / component).glob("*/*.py")
    }
    assert [
        directory
        for directory in sorted(directories)
        if not (directory / "__init__.py").read_text().startswith('"""')
    ] == []


def test_nginx_example_has_every_setting_that_error_messages_recommend() -> None:
    """Without them, nginx rejects uploads above 1 MiB and times out during long verifications."""
    proxy, *_ = re.findall(
        r"^```nginx\n(.*?)^```$",
        (PROJECT / "docs/reference/depot-server.md").read_text(),
        re.MULTILINE | re.DOTALL,
    )
    # `proxy_said` returns a cause and advice. The advice ends with "(nginx: SETTING)".
    recommended = [
        proxy_said(status, "nginx")[1].partition("(nginx: ")[2].rstrip(")") for status in (413, 504)
    ]
    assert all(recommended)
    assert [setting for setting in recommended if f"{setting};" not in proxy] == []


def test_plan_examples_are_valid_and_every_key_is_documented() -> None:
    page = (PROJECT / "docs/reference/plan.md").read_text()
    plans = [
        block
        for block in re.findall(r"^```toml\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)
        if "[package]" in block
    ]
    assert len(plans) == 3
    for text in plans:
        assert (
            read_plan(
                text.replace('sha256 = "…"', f'sha256 = "{"a" * 64}"'),
                thing="docs/reference/plan.md",
            ).service
            is not None
        )
    mentioned = set(re.findall(r"\w+", page + (PROJECT / "docs/reference/building.md").read_text()))
    # PLACES has an entry for every key that a plan can contain.
    assert not PLACES.keys() - mentioned


def test_check_files_in_the_manual_are_valid_and_show_every_key() -> None:
    aws_section = (
        (PROJECT / "docs/reference/aws-integration.md")
        .read_text()
        .partition("\n## Checks\n")[2]
        .partition("\n## ")[0]
    )
    page = (PROJECT / "docs/reference/checks.md").read_text() + aws_section
    for text in re.findall(r"^```toml\n(.*?)^```$", page, re.MULTILINE | re.DOTALL):
        read_checks(text, thing="docs/reference/checks.md")
    keys = {key for kind in KINDS.values() for key in (*kind.compared, *kind.settings)} | {
        *KINDS,
        *COMMON_SETTINGS,
        *TEXT_OPERATORS,
    }
    assert not keys - set(re.findall(r"\w+", page))


def test_no_page_or_message_installs_stead_by_its_name() -> None:
    """An unrelated package has this name on the package index, so commands must install a file."""
    files = [
        *DOCUMENTS,
        *(
            file
            for directory in ("hart", "builder", "depot", "supervisor", "stead", "steadlib")
            for file in (PROJECT / directory).rglob("*.py")
        ),
    ]
    # This matches `stead[extra]` without a file URL, and commands that install the bare name.
    by_name = re.compile(
        r"(?<![\w.])stead\[[a-z,]+\](?! @ )|\b(?:pipx?|uv tool|uv pip) install (?:-\S+ "
        r")*stead(?![\w./-])"
    )
    assert by_name.search("pip install 'stead[aws]' in the environment")
    assert by_name.search("`pipx install --force stead`")
    assert {
        str(file.relative_to(PROJECT)): match[0]
        for file in files
        if (match := by_name.search(file.read_text()))
    } == {}


def test_extras_in_the_manual_and_in_messages_match_pyproject() -> None:
    declared = tomllib.loads((PROJECT / "pyproject.toml").read_text())["project"][
        "optional-dependencies"
    ].keys() - {"aws-test", "dev"}
    section = (
        (PROJECT / "docs/reference/installation.md")
        .read_text()
        .partition("### Extras\n")[2]
        .partition("\n#")[0]
    )
    assert {
        name
        for row in re.findall(r"^\| (`.*?) \|", section, re.MULTILINE)
        for name in re.findall(r"`(\w+)`", row)
    } == declared
    source = [
        file.read_text()
        for directory in ("hart", "builder", "depot", "supervisor", "stead", "steadlib")
        for file in (PROJECT / directory).rglob("*.py")
    ]
    recommended = {name for text in source for name in re.findall(r"advise_extra\(.(\w+).\)", text)}
    assert recommended == declared


@pytest.mark.parametrize(("path", "names"), PAGES.items(), ids=list(PAGES))
def test_published_benchmark_results_match_the_stored_ones(path, names) -> None:
    text = (PROJECT / path).read_text()
    stored = loads((PROJECT / RESULTS_FILE).read_text())
    assert set(names) <= PROGRAMS.keys()
    assert render_page(text, stored, names) == text
    assert all(result.command == PROGRAMS[name].command for name, result in stored.items())
    assert all(result.title == PROGRAMS[name].title for name, result in stored.items())
