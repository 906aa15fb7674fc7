"""Rules about the source: import directions, decisions without I/O, no addresses in locks, no
references to missing documents.
"""

import ast
import re
import subprocess
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path

import grimp
import pytest
from packaging.markers import default_environment
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.support.paths import PROJECT


def test_the_parts_of_a_service_form_no_import_cycle_at_run_time() -> None:
    """The exceptions in the contract against cycles are only for type checking."""
    graph = grimp.build_graph("supervisor", exclude_type_checking_imports=True, cache_dir=None)
    assert not graph.nominate_cycle_breakers("supervisor.service")
    assert not graph.nominate_cycle_breakers("supervisor.service.jobs")
    graph.add_import(importer="supervisor.service.turn", imported="supervisor.service.instance")
    assert graph.nominate_cycle_breakers("supervisor.service")


MODULE_DOCSTRING = re.compile(r'(?:#.*\n)*r?"""(?s:.*?)"""')
NO_IO_CLAIM = re.compile(r"\b(?:no|not|never|without|free\s+of)\s+(?:\w+\s+){0,2}I/O")


def has_unchecked_claim(module: str, text: str, pure_modules: list[str]) -> bool:
    """Return whether a module claims to do no I/O, although it is in none of `pure_modules`."""
    docstring = MODULE_DOCSTRING.match(text)
    if not docstring or not NO_IO_CLAIM.search(docstring[0]):
        return False
    return not any(fnmatchcase(f"{module}.", f"{pure}.*") for pure in pure_modules)


def test_the_contract_checks_every_module_that_claims_to_do_no_io() -> None:
    linter = tomllib.loads((PROJECT / "pyproject.toml").read_text())["tool"]["importlinter"]
    pure_modules = [
        module
        for contract in linter["contracts"]
        if "socket" in contract.get("forbidden_modules", ())
        for module in contract["source_modules"]
    ]
    planted = '"""Read files. This module performs no\nI/O."""'
    assert has_unchecked_claim("hart.core_dumps", planted, pure_modules)
    assert not has_unchecked_claim("hart.core.dumps", planted, pure_modules)
    files = {
        ".".join(file.relative_to(PROJECT).with_suffix("").parts): file
        for package in linter["root_packages"]
        for file in (PROJECT / package).rglob("*.py")
    }
    assert [
        module
        for module, file in files.items()
        if has_unchecked_claim(module, file.read_text(), pure_modules)
    ] == []


def test_locks_pin_by_hash_and_name_no_address() -> None:
    """Every dependency is pinned by hash; each host chooses its package index."""
    for lock in (PROJECT / "requirements").glob("*.lock"):
        text = lock.read_text()
        assert "://" not in text, lock.name
        requirements = text.replace("\\\n", " ").splitlines()
        pinned = [line for line in requirements if line and not line.startswith((" ", "#"))]
        assert pinned
        assert all("==" in line and "--hash=sha256:" in line for line in pinned), lock.name


LOCKED_EXTRAS = {
    "run": (),
    "package": ("audit", "aws", "certificates", "openid", "postgres", "s3"),
    "dev": ("dev",),
    "aws-test": ("dev", "aws-test"),
}


def select_requirements(lines: list[str], environment: dict[str, str]) -> list[Requirement]:
    requirements = map(Requirement, lines)
    return [each for each in requirements if not each.marker or each.marker.evaluate(environment)]


@pytest.mark.parametrize("lock", LOCKED_EXTRAS)
@pytest.mark.parametrize("platform", ["linux x86_64", "darwin x86_64", "darwin arm64"])
def test_locks_satisfy_the_declared_dependencies(lock: str, platform: str) -> None:
    """If this fails, run `make lock`."""
    system, machine = platform.split()
    environment = {**default_environment(), "sys_platform": system, "platform_machine": machine}
    project = tomllib.loads((PROJECT / "pyproject.toml").read_text())["project"]
    declared = project["dependencies"]
    for extra in LOCKED_EXTRAS[lock]:
        declared += project["optional-dependencies"][extra]
    lines = re.findall(r"(?m)^(\w.*) \\$", (PROJECT / f"requirements/{lock}.lock").read_text())
    versions = {
        canonicalize_name(pin.name): str(pin.specifier).removeprefix("==")
        for pin in select_requirements(lines, environment)
    }
    for requirement in select_requirements(declared, environment):
        name = canonicalize_name(requirement.name)
        if (lock, name) != ("run", "py-rattler"):  # A container runs only the supervisor.
            assert versions[name] in requirement.specifier, name


ALIAS = re.compile(
    r"^ *((?:from [\w.]+ )?import (?:.*\bas\b.*|\([^)]*\bas\b[^)]*\)))", re.MULTILINE
)


def renamed_modules(text: str) -> Iterator[str]:
    """Imports that give a module of the project another name."""
    renaming = "\n".join(ALIAS.findall(text))
    try:
        found = ast.parse(renaming)
    except SyntaxError:  # a line that goes on, or words of a text
        found = ast.parse(text)
    for statement in ast.walk(found):
        if isinstance(statement, ast.Import | ast.ImportFrom):
            parent = f"{statement.module}/" if isinstance(statement, ast.ImportFrom) else ""
            for alias in statement.names:
                path = PROJECT / (parent + alias.name).replace(".", "/")
                if alias.asname is not None and (
                    path.is_dir() or path.with_suffix(".py").is_file()
                ):
                    yield f"{alias.name} as {alias.asname}"


def test_no_import_renames_a_module_of_the_project() -> None:
    """A search for its name finds each use. Where the name is taken, import the function."""
    planted = (
        "from supervisor.base.journal import (\n    history as chronicle,\n)\n"
        "import hart.ident as words\nimport json as other\n"
    )
    assert sorted(renamed_modules(planted)) == ["hart.ident as words", "history as chronicle"]
    files = subprocess.run(
        ["git", "ls-files", "*.py"], cwd=PROJECT, capture_output=True, text=True, check=True
    ).stdout.splitlines()
    assert {
        file: found
        for file in files
        if (found := list(renamed_modules((PROJECT / file).read_text())))
    } == {}


MISSING_DOCUMENTS = {  # an example of each reference that readers cannot follow: its pattern
    "threats 3.3": r"\bthreats? \d",
    "reference: supervisor 4.5": r"\breference(?:: |, )(?:\w+ )?\d",
    "packages 1.2, 1.3": r"(?i)\b(?:packages|plans|depot|builder|supervisor|gossip|client) \d\.\d",
    "S12": r"\b[SW]\d{2}\b",
    "STYLE 9": r"\b(?:STYLE|DESIGN|ADR|demands?|findings?|issue) #?\d",
    "Acceptance 8": r"\bAcceptance \d",
    "names.md": r"\b(?:names|layout|STYLE|DESIGN)\.md\b",
}
DIGITS = frozenset("0123456789")
FILE_OF_THE_PROJECT = re.compile(
    r"(?<![\w./-])(?:hart|builder|depot|supervisor|steadlib|stead(?=/(?:cli|aws|project))|docs|tests)/[\w./*-]*\.(?:py|md|bash)\b"
)


@cache
def exists(name: str) -> bool:
    return any(PROJECT.glob(name))


def missing_references(text: str) -> Iterator[str]:
    """Citations of documents outside the repository, and paths of files that do not exist."""
    # each pattern has one of these
    few = "\n".join(
        line for line in text.splitlines() if ".md" in line or not DIGITS.isdisjoint(line)
    )
    for pattern in MISSING_DOCUMENTS.values():
        yield from (match[0] for match in re.finditer(pattern, few))
    yield from (name for name in FILE_OF_THE_PROJECT.findall(text) if not exists(name))


@pytest.mark.parametrize("planted", [*MISSING_DOCUMENTS, "depot/serve_missing.py"])
def test_a_planted_reference_is_found(planted: str) -> None:
    assert list(missing_references(f"LIMIT = 1  # bytes ({planted})\n"))


def test_references_lead_to_files_of_the_repository() -> None:
    """A reader has only the repository: the reason for a line is beside it, or in a file that
    exists.
    """
    listed = subprocess.run(
        ["git", "ls-files", "*.py", "*.toml", "*.bash", "*.md"],
        cwd=PROJECT,
        capture_output=True,
        text=True,
        check=True,
    )
    texts = {
        name: (PROJECT / name).read_text()
        for name in listed.stdout.splitlines()
        if PROJECT / name != Path(__file__)
    }
    assert texts
    assert {
        name: found for name, text in texts.items() if (found := list(missing_references(text)))
    } == {}


TEST_IMPORT = re.compile(r"^ *(?:from|import) tests\b.*\btest_\w+", re.MULTILINE)


def test_no_module_imports_a_test_module() -> None:
    """Shared code belongs in tests/support/."""
    assert TEST_IMPORT.search("from tests.depot.test_cli import run")
    files = [*PROJECT.glob("tests/**/*.py"), *PROJECT.glob("benchmarks/**/*.py")]
    assert [file for file in files if TEST_IMPORT.search(file.read_text())] == []


CONNECTIONS = re.compile(
    r"\b(?:ClientSession|TCPConnector|HTTPS?Connection|HTTPS?Handler|urlopen|build_opener)\(|\((?:[\w.]+\.)?HTTPS?Connection\)"
)


def own_connections(text: str) -> list[str]:
    """Connections that a file opens itself."""
    return CONNECTIONS.findall(text)


@pytest.mark.parametrize(
    "planted",
    [
        "aiohttp.ClientSession(timeout=1)",
        "class Own(http.client.HTTPConnection):",
        "HTTPSConnection(host)",
        "urllib.request.urlopen(url)",
    ],
)
def test_a_planted_connection_is_found(planted: str) -> None:
    assert own_connections(f"opened = {planted}\n")
    assert not own_connections("async def ask(client: aiohttp.ClientSession) -> None: ...\n")


def test_http_requests_have_one_rule_for_proxies_and_certificates() -> None:
    """A client that makes its own connection ignores them."""
    files = [
        file
        for folder in ("hart", "builder", "depot", "supervisor", "stead", "steadlib")
        for file in (PROJECT / folder).rglob("*.py")
    ]
    own = {str(file.relative_to(PROJECT)) for file in files if own_connections(file.read_text())}
    # runs without the project's code, and without a network
    in_sandbox = "builder/detect/trial_run/visitor.py"
    # It tests one host's own port, which a proxy would hide, and sends no credentials.
    direct = "stead/hosts/visitor.py"
    assert own == {"steadlib/http/session.py", "steadlib/http/connection.py", in_sandbox, direct}


FREE_TO_ASSIGN = (
    # one state of a ring; the process table; what composes the host
    *("gossip/", "holder/", "daemon.py"),
    # These two fill in the document that describes a backup, as other code fills in a message.
    *("backups/backup_job.py", "backups/staging.py"),
)
# A message may be filled in step by step.
MESSAGE_VARIABLES = ("row.", "status.", "reply.", "options.")
OF_ERRORS = frozenset({"thing", "cause", "next", "data"})


@dataclass(frozen=True)
class Fields:
    """Those that the classes of a file declare or assign, and its assignments to fields of other
    objects.
    """

    own: set[str]
    others: list[ast.Attribute]


def fields(text: str) -> Fields:
    nodes = list(ast.walk(ast.parse(text)))
    declared = [
        line.target
        for made in nodes
        if isinstance(made, ast.ClassDef)
        for line in made.body
        if isinstance(line, ast.AnnAssign)
    ]
    own, others = (
        {target.id for target in declared if isinstance(target, ast.Name)},
        list[ast.Attribute](),
    )
    for node in nodes:
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
            if isinstance(node.value, ast.Name) and node.value.id == "self":
                own.add(node.attr)
            else:
                others.append(node)
    return Fields(own, others)


def foreign_fields(files: dict[str, str]) -> list[str]:
    """Assignments to fields of classes in other files. `files`: their texts by name."""
    found = {name: fields(text) for name, text in files.items()}
    known = (
        set[str]().union(*(each.own for name, each in found.items() if "messages" not in name))
        - OF_ERRORS
    )
    return [
        f"{name}:{node.lineno}: {ast.unparse(node)}"
        for name, each in found.items()
        if not name.startswith(FREE_TO_ASSIGN)
        for node in each.others
        if node.attr in known - each.own and not ast.unparse(node).startswith(MESSAGE_VARIABLES)
    ]


def test_components_assign_no_field_of_another_one() -> None:
    """Whoever reads a class sees all that can change it."""
    service = "class Service:\n    def __init__(self):\n        self.gone = False\n"
    assert foreign_fields(
        {"a.py": service, "b.py": "def unload(service):\n    service.gone = True\n"}
    ) == ["b.py:2: service.gone"]
    place = PROJECT / "supervisor"
    assert (
        foreign_fields(
            {str(file.relative_to(place)): file.read_text() for file in place.rglob("*.py")}
        )
        == []
    )
