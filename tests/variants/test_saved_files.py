"""Tests for plan and application files with unusual encodings, line endings and punctuation.

Each variant (a "form") must either parse like the clean file or be rejected with the file name and
the cause. To cover a new type of file, add it to FILES. The samples contain "für alle" so that
their encoding matters. REFUSED maps each form that may be rejected to the expected cause.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Final

import pytest

from builder.detect import reader
from builder.detect.folder_plan import generate_plan
from builder.outputs.attestations.core.lock_files import parse_lock_file
from builder.plan.folder import read_folder, read_text
from builder.plan.plan_toml import read_build_toml, read_plan
from builder.source import folder
from builder.steps.check_command import check_plan
from hart.root import Root
from hart.toml import loads
from steadlib.errors import FormatError, SteadError
from steadlib.limits import PLAN_MAX
from tests.support.variants.forms import Writer, generate_forms, generate_wrong_names
from tests.support.variants.refusals import REFUSED
from tests.support.variants.saved_file import ParseResult, SavedFile

PLAN: Final = (
    '[package]\nname = "web"  # für alle\nversion = "1.0"\n\n[steps]\ninstall = "touch $out/x"\n'
)
SERVICE: Final = f'{PLAN}\n[service]\nrun = "sleep 1"\n'
FLASK: Final = "from flask import Flask\n\napp = Flask(__name__)\n"
EXPRESS: Final = "require('http').createServer().listen(process.env.PORT || 3000)\n"
RUST: Final = "fn main() { TcpListener::bind(a) }\n"
GO: Final = "package main\n\nfunc main() {\nhttp.ListenAndServe(a)\n}\n"
JAVA: Final = (
    "public class A {\n  public static void main(String[] a) { new ServerSocket(8081); }\n}\n"
)
START: Final = '{"scripts": {"start": "node server.js"}}'


def run_plan_check(folder: Path) -> ParseResult:
    """Run `stead plan check` and return the parsed plan files and the findings."""
    outcome = check_plan(folder, root=Root(folder / "root"), environ={})
    if outcome.errors:
        raise FormatError(outcome.errors[0].file, outcome.errors[0].message)
    files = read_folder(folder, schema_file="config.schema.json")
    content = (
        loads(files.default_toml or "", thing="it"),
        json.loads(files.schema or "{}"),
        loads(files.checks or "", thing="it"),
    )
    return (read_plan(read_text(outcome.file), thing="plan.toml"), content), [
        str(finding) for finding in outcome.findings
    ]


def run_plan_init(folder: Path) -> ParseResult:
    """Return the files and findings that `stead plan init` generates."""
    generated = generate_plan(folder)
    assert generated is not None
    return generated.files, [str(finding) for finding in generated.findings]


def read_build_settings(folder: Path) -> ParseResult:
    text = read_folder(folder, schema_file="config.schema.json").build_toml
    return read_build_toml(text or "", thing="build.toml"), []


def read_shell_plan(folder: Path) -> ParseResult:
    """Return the words of plan.sh as Bash receives them."""
    return read_text(folder / "plan.sh").split(), []


def make_plan_case(name: str, text: str, **options: object) -> SavedFile:
    return SavedFile(
        name=name, text=text, read=run_plan_check, other_files={"plan.toml": SERVICE}, **options
    )


def make_application_case(
    name: str, text: str, other_files: dict[str, str], **options: object
) -> SavedFile:
    return SavedFile(name=name, text=text, read=run_plan_init, other_files=other_files, **options)


def make_lock_case(name: str, text: str) -> SavedFile:
    """Create a case for a lock file, which is generated but may be converted by Git or Windows."""

    def read(folder: Path) -> ParseResult:
        return [package.purl for package in parse_lock_file(name, read_text(folder / name))], []

    return SavedFile(
        name=name, text=text, read=read, may_be_empty=True, has_fixed_name=False, writer=Writer.TOOL
    )


FILES: Final = (
    SavedFile(name="plan.toml", text=PLAN, read=run_plan_check),
    SavedFile(
        name="plan.sh",
        text="pkg_name=web\npkg_description='für alle'\n",
        read=read_shell_plan,
        may_be_empty=True,
        has_fixed_name=False,
        writer=Writer.PROGRAMMER,
    ),
    SavedFile(
        name="build.toml",
        text='network = true  # für npm\ncache = ["npm"]\n',
        read=read_build_settings,
        may_be_empty=True,
        has_fixed_name=False,
    ),
    make_plan_case("default.toml", 'port = 8080\ntitle = "für alle"\n', may_be_empty=True),
    make_plan_case(
        "config.schema.json",
        '{"type": "object", "description": "für alle", "properties": {"port": {"type": '
        '"integer"}}}\n',
    ),
    make_plan_case("tests/checks.toml", '[http]  # für alle\n"/" = 200\n', may_be_empty=True),
    make_plan_case(
        "tests/more.checks.toml",
        '[http]  # für alle\n"/" = 200\n',
        may_be_empty=True,
        has_fixed_name=False,
    ),
    make_application_case(
        "requirements.txt",
        "# für alle\nflask==3.0.3\ngunicorn==22.0\n",
        {"app.py": FLASK},
        may_be_empty=True,
    ),
    make_application_case(
        "pyproject.toml",
        '[project]  # für alle\nname = "shop"\ndependencies = ["flask", "gunicorn"]\n',
        {"app.py": FLASK},
        may_be_empty=True,
    ),
    make_application_case(
        "uv.lock",
        'version = 1  # für alle\n\n[[package]]\nname = "flask"\nversion = "3.0.3"\n',
        {"app.py": FLASK, "requirements.txt": "flask\n"},
        may_be_empty=True,
    ),
    make_application_case(
        "package.json",
        '{"scripts": {"start": "node server.js"}, "description": "für alle", "version": "2.0.0"}\n',
        {"server.js": EXPRESS},
    ),
    make_application_case(
        "composer.json",
        '{"description": "für alle", "require": {"monolog/monolog": "3"}}\n',
        {"index.php": "<?php\n"},
    ),
    make_application_case(
        "Procfile",
        "# für alle\nweb: node other.js 'a b'\n",
        {"package.json": START, "other.js": EXPRESS},
        may_be_empty=True,
    ),
    make_application_case(
        ".env.example",
        "# für alle\nPORT=5000\nSITE = \"x y\"\nsite_url='a'\n",
        {"package.json": START, "server.js": EXPRESS},
        may_be_empty=True,
        has_fixed_name=False,
    ),
    make_application_case(
        "Dockerfile",
        '# für alle\nEXPOSE 5050\nCMD ["node", "server.js"]\n',
        {"package.json": "{}", "server.js": EXPRESS},
        may_be_empty=True,
    ),
    make_application_case(
        "Cargo.toml",
        '[package]  # für alle\nname = "shop"\nversion = "2.0.0"\n',
        {"src/main.rs": RUST},
    ),
    make_application_case(
        "go.mod",
        "module acme.org/shop // für alle\n\nrequire acme.org/x v1.0.0\n",
        {"main.go": GO},
        may_be_empty=True,
    ),
    make_application_case(
        "pom.xml",
        "<project><!-- für alle --><version>2.0</version></project>\n",
        {"src/main/java/A.java": JAVA},
        may_be_empty=True,
    ),
    make_application_case(
        "build.gradle",
        "version = '2.0' // für alle\n",
        {"src/main/java/A.java": JAVA},
        may_be_empty=True,
        writer=Writer.PROGRAMMER,
    ),
    make_application_case(
        "Gemfile",
        "# für alle\ngem 'puma'\n",
        {"config.ru": "run App\n"},
        may_be_empty=True,
        writer=Writer.PROGRAMMER,
    ),
    make_lock_case(
        "package-lock.json",
        '{"packages": {"node_modules/a": {"version": "1.0.0", "license": "für alle"}}}\n',
    ),
    make_lock_case("yarn.lock", '# für alle\n"a@^1":\n  version "1.0.0"\n'),
    make_lock_case(
        "pnpm-lock.yaml",
        "# für alle\npackages:\n\n  a@1.0.0:\n    resolution: {integrity: sha512-a}\n",
    ),
    make_lock_case("go.sum", "acme.org/x v1.0.0 h1:a=\nacme.org/für v1.0.0 h1:a=\n"),
    make_lock_case("Gemfile.lock", "GEM\n  specs:\n    rack (1.0)\n\nfür: alle\n"),
)
BY_NAME: Final = {file.name: file for file in FILES}


@pytest.fixture(autouse=True)
def fast_file_reading(monkeypatch: pytest.MonkeyPatch) -> None:
    """Speed up the tests by skipping Git and lowering the 32 MB limit for lock files."""
    monkeypatch.setattr(folder, "list_git_files", lambda _top: None)
    monkeypatch.setattr(reader, "LOCK_FILE_MAX", PLAN_MAX)


@pytest.mark.parametrize(
    ("name", "form"),
    [(file.name, form) for file in FILES for form, _ in generate_forms(file.text, file.writer)],
)
def test_variant_parses_like_the_clean_file_or_is_rejected_with_the_cause(
    name: str, form: str, tmp_path: Path
) -> None:
    """A file must never be misread or silently ignored."""
    file = BY_NAME[name]
    clean = file.save_and_parse(tmp_path / "clean" / "shop", file.text.encode())
    result = file.save_and_parse(tmp_path / "saved" / "shop", dict(generate_forms(file.text))[form])
    assert not isinstance(clean, SteadError), clean
    if isinstance(result, SteadError):
        assert form in REFUSED, result
        assert name.rpartition("/")[2] in result.thing  # `thing` is the error's subject.
        assert REFUSED[form] in str(result)
    else:
        assert result[0] == clean[0]  # The values must match, but the warnings may differ.


@pytest.mark.parametrize("name", BY_NAME)
def test_an_empty_file_is_valid_or_refused_as_empty(name: str, tmp_path: Path) -> None:
    file = BY_NAME[name]
    result = file.save_and_parse(tmp_path / "shop", b"")
    if file.may_be_empty:
        assert not isinstance(result, SteadError), result
    else:
        assert isinstance(result, SteadError), result
        assert "is empty" in str(result) or "is missing" in str(result)


@pytest.mark.parametrize("name", BY_NAME)
def test_a_file_beyond_the_limit_is_refused(name: str, tmp_path: Path) -> None:
    file = BY_NAME[name]
    result = file.save_and_parse(tmp_path / "shop", file.text.encode() + b" " * PLAN_MAX)
    if name in {"Dockerfile", ".env.example"}:  # These optional files are skipped with a note.
        assert not isinstance(result, SteadError)
    else:
        assert isinstance(result, SteadError)
    assert name in str(result)
    assert "is larger than" in str(result)


@pytest.mark.parametrize(
    ("name", "wrong_name"),
    [
        (file.name, wrong_name)
        for file in FILES
        if file.has_fixed_name
        for wrong_name in generate_wrong_names(file.name)
    ],
)
def test_misspelled_file_name_is_reported(name: str, wrong_name: str, tmp_path: Path) -> None:
    """Otherwise the user would assume that the ignored file is in use."""
    file = BY_NAME[name]
    result = file.save_and_parse(tmp_path / "shop", file.text.encode(), wrong_name)
    messages = [str(result)] if isinstance(result, SteadError) else result[1]
    assert any(wrong_name in line and name in line for line in messages), messages
