"""Documents name commands, options and files that exist."""

import re
import tomllib
from pathlib import Path

import pytest

from builder.plan.plan_toml import PLACES, read_plan
from depot.routes import proxy_said
from hart.checks.core.check_file import read_checks
from hart.checks.core.kinds import COMMON_SETTINGS, KINDS, TEXT_OPERATORS
from tests.support.documented_commands import commands_exist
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
    commands_exist(document.read_text())


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: str(path.relative_to(PROJECT)))
def test_files_and_links_in_documents_exist(document: Path) -> None:
    """A path of the project in back-ticks, or the target of a relative link."""
    text = document.read_text()
    for name in re.findall(
        r"`((?:hart|builder|depot|supervisor|steadlib|stead(?=/(?:cli|aws|project))|tests|examples|docs|plans|requirements)/[\w./-]*)`",
        text,
    ):
        assert (PROJECT / name).exists(), name
    for target, anchor in re.findall(r"\]\(([^)#:]*)(?:#([^)]*))?\)", text):
        page = document.parent / target if target else document
        assert page.exists(), target
        assert not anchor or anchor in anchors(page.read_text()), f"{target}#{anchor}"


def anchors(text: str) -> set[str]:
    """What GitHub makes of a page's headings."""
    headings = re.findall(
        r"^#+ (.*)$",
        re.sub(r"^```.*?^```$", "", text, flags=re.MULTILINE | re.DOTALL),
        re.MULTILINE,
    )
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_pages_that_the_source_names_exist() -> None:
    """A comment or message that refers to a page helps only while the page is there."""
    folders = (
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
        *(file for folder in folders for file in (PROJECT / folder).rglob("*.*")),
    ]
    named = {
        (page, str(file.relative_to(PROJECT)))
        for file in files
        if file.suffix in (".py", ".toml", ".bash", ".service", ".md")
        for page in re.findall(r"\bdocs/[\w/-]+\.md\b", file.read_text())
    }
    assert [(page, file) for page, file in sorted(named) if not (PROJECT / page).exists()] == []


def test_files_that_the_source_names_exist() -> None:
    """`release.py` of the same project, by the end of its path."""
    source = [
        *(
            file
            for folder in ("hart", "builder", "depot", "supervisor", "stead", "steadlib")
            for file in (PROJECT / folder).rglob("*.py")
        ),
    ]
    known = (
        "\n".join(
            f"/{file.relative_to(PROJECT)}"
            for file in [*source, *(PROJECT / "tests").rglob("*.py")]
        )
        + "\n"
    )
    named = {
        (name, str(file.relative_to(PROJECT)))
        for file in source
        # they name files of others
        if "detect" not in file.parts
        and file.name != "build_tools.py"
        and file.parent.name not in ("lock", "packaged_python")
        for name in re.findall(r"(?<![\w.])[a-z_]+(?:/[a-z_]+)*\.py\b", file.read_text())
    }
    known += "/os.py\n/_manylinux.py\n"  # These are in the library of a packaged Python.
    assert [each for each in sorted(named) if f"/{each[0]}\n" not in known] == []


def test_the_index_lists_every_page() -> None:
    """Readers of the plain Markdown files have no navigation other than the index."""
    docs = PROJECT / "docs"
    index = (docs / "index.md").read_text()
    assert [
        page.name
        for page in sorted(docs.glob("*/*.md"))
        if f"({page.relative_to(docs)})" not in index
    ] == []


def test_the_architecture_lists_every_folder() -> None:
    """A folder without a row in its component's table is not found by a newcomer."""
    page = (PROJECT / "docs" / "internals" / "architecture.md").read_text()
    tables = {
        rows[0]: rows[1]
        for rows in re.findall(r"^\| `(\w+)/` \| Contains \|\n((?:\|.*\n)+)", page, re.MULTILINE)
    }
    for component in ("hart", "builder", "depot", "supervisor", "stead", "steadlib"):
        named = {
            name
            for row in tables[component].splitlines()
            for name in re.findall(r"`(\w+)/`", row.split("|")[1])
        }
        folders = {file.parent.name for file in (PROJECT / component).glob("*/*.py")}
        assert folders - named == set(), component


def test_the_proxy_in_the_manual_has_every_setting_that_messages_advise() -> None:
    """Without them nginx refuses uploads above 1 MiB, and gives up while the depot verifies a large
    one.
    """
    proxy, *_ = re.findall(
        r"^```nginx\n(.*?)^```$",
        (PROJECT / "docs/reference/depot-server.md").read_text(),
        re.MULTILINE | re.DOTALL,
    )
    advised = [
        proxy_said(status, "nginx")[1].partition("(nginx: ")[2].rstrip(")") for status in (413, 504)
    ]
    assert all(advised)
    assert [setting for setting in advised if f"{setting};" not in proxy] == []


def test_plans_in_the_manual_are_plans_and_show_every_key() -> None:
    """The reader takes each example; a new key of plan.toml needs a line in the reference."""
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
    named = set(re.findall(r"\w+", page + (PROJECT / "docs/reference/building.md").read_text()))
    assert not PLACES.keys() - named


def test_check_files_in_the_manual_are_valid_and_show_every_key() -> None:
    checks_of_aws = (
        (PROJECT / "docs/reference/aws-integration.md")
        .read_text()
        .partition("\n## Checks\n")[2]
        .partition("\n## ")[0]
    )
    page = (PROJECT / "docs/reference/checks.md").read_text() + checks_of_aws
    for text in re.findall(r"^```toml\n(.*?)^```$", page, re.MULTILINE | re.DOTALL):
        read_checks(text, thing="docs/reference/checks.md")
    keys = {key for kind in KINDS.values() for key in (*kind.compared, *kind.settings)} | {
        *KINDS,
        *COMMON_SETTINGS,
        *TEXT_OPERATORS,
    }
    assert not keys - set(re.findall(r"\w+", page))


def test_no_page_or_message_installs_stead_by_its_name() -> None:
    """A package index has a foreign package of this name, so each command names a file."""
    files = [
        *DOCUMENTS,
        *(
            file
            for folder in ("hart", "builder", "depot", "supervisor", "stead", "steadlib")
            for file in (PROJECT / folder).rglob("*.py")
        ),
    ]
    by_name = re.compile(
        r"(?<![\w.])stead\[[a-z,]+\](?! @ )|\b(?:pipx?|uv tool|uv pip) install (?:-\S+ "
        r")*stead(?![\w./-])"
    )
    assert by_name.search("pip install 'stead[aws]' in the environment")
    assert by_name.search("`pipx install --force stead`")
    assert {
        str(file.relative_to(PROJECT)): found[0]
        for file in files
        if (found := by_name.search(file.read_text()))
    } == {}


def test_the_manual_lists_every_extra_and_messages_name_those_that_exist() -> None:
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
        for folder in ("hart", "builder", "depot", "supervisor", "stead", "steadlib")
        for file in (PROJECT / folder).rglob("*.py")
    ]
    advised = {name for text in source for name in re.findall(r"advise_extra\(.(\w+).\)", text)}
    assert advised == declared
