"""Files of plans and applications in all forms in which people have them: each has the result of
the clean file, or a message with the file and the cause. For a new kind of file, add it to FILES.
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
from tests.support.variants.forms import Writer, forms, names
from tests.support.variants.refusals import REFUSED
from tests.support.variants.saved_file import Answer, SavedFile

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


def checked(folder: Path) -> Answer:
    """What `stead plan check` says, and the plan with its files."""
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


def detected(folder: Path) -> Answer:
    """The plan that `stead plan init` writes."""
    written = generate_plan(folder)
    assert written is not None
    return written.files, [str(finding) for finding in written.findings]


def build_settings(folder: Path) -> Answer:
    text = read_folder(folder, schema_file="config.schema.json").build_toml
    return read_build_toml(text or "", thing="build.toml"), []


def shell_plan(folder: Path) -> Answer:
    """The text that bash gets."""
    return read_text(folder / "plan.sh").split(), []


def of_plan(name: str, text: str, **more: object) -> SavedFile:
    return SavedFile(name=name, text=text, read=checked, beside={"plan.toml": SERVICE}, **more)


def of_application(name: str, text: str, beside: dict[str, str], **more: object) -> SavedFile:
    return SavedFile(name=name, text=text, read=detected, beside=beside, **more)


def of_lock(name: str, text: str) -> SavedFile:
    """A lock file, which its tool writes; git and Windows change its line ends."""

    def read(folder: Path) -> Answer:
        return [each.purl for each in parse_lock_file(name, read_text(folder / name))], []

    return SavedFile(name=name, text=text, read=read, empty=True, named=False, writer=Writer.TOOL)


FILES: Final = (
    SavedFile(name="plan.toml", text=PLAN, read=checked),
    SavedFile(
        name="plan.sh",
        text="pkg_name=web\npkg_description='für alle'\n",
        read=shell_plan,
        empty=True,
        named=False,
        writer=Writer.PROGRAMMER,
    ),
    SavedFile(
        name="build.toml",
        text='network = true  # für npm\ncache = ["npm"]\n',
        read=build_settings,
        empty=True,
        named=False,
    ),
    of_plan("default.toml", 'port = 8080\ntitle = "für alle"\n', empty=True),
    of_plan(
        "config.schema.json",
        '{"type": "object", "description": "für alle", "properties": {"port": {"type": '
        '"integer"}}}\n',
    ),
    of_plan("tests/checks.toml", '[http]  # für alle\n"/" = 200\n', empty=True),
    of_plan("tests/more.checks.toml", '[http]  # für alle\n"/" = 200\n', empty=True, named=False),
    of_application(
        "requirements.txt",
        "# für alle\nflask==3.0.3\ngunicorn==22.0\n",
        {"app.py": FLASK},
        empty=True,
    ),
    of_application(
        "pyproject.toml",
        '[project]  # für alle\nname = "shop"\ndependencies = ["flask", "gunicorn"]\n',
        {"app.py": FLASK},
        empty=True,
    ),
    of_application(
        "uv.lock",
        'version = 1  # für alle\n\n[[package]]\nname = "flask"\nversion = "3.0.3"\n',
        {"app.py": FLASK, "requirements.txt": "flask\n"},
        empty=True,
    ),
    of_application(
        "package.json",
        '{"scripts": {"start": "node server.js"}, "description": "für alle", "version": "2.0.0"}\n',
        {"server.js": EXPRESS},
    ),
    of_application(
        "composer.json",
        '{"description": "für alle", "require": {"monolog/monolog": "3"}}\n',
        {"index.php": "<?php\n"},
    ),
    of_application(
        "Procfile",
        "# für alle\nweb: node other.js 'a b'\n",
        {"package.json": START, "other.js": EXPRESS},
        empty=True,
    ),
    of_application(
        ".env.example",
        "# für alle\nPORT=5000\nSITE = \"x y\"\nsite_url='a'\n",
        {"package.json": START, "server.js": EXPRESS},
        empty=True,
        named=False,
    ),
    of_application(
        "Dockerfile",
        '# für alle\nEXPOSE 5050\nCMD ["node", "server.js"]\n',
        {"package.json": "{}", "server.js": EXPRESS},
        empty=True,
    ),
    of_application(
        "Cargo.toml",
        '[package]  # für alle\nname = "shop"\nversion = "2.0.0"\n',
        {"src/main.rs": RUST},
    ),
    of_application(
        "go.mod",
        "module acme.org/shop // für alle\n\nrequire acme.org/x v1.0.0\n",
        {"main.go": GO},
        empty=True,
    ),
    of_application(
        "pom.xml",
        "<project><!-- für alle --><version>2.0</version></project>\n",
        {"src/main/java/A.java": JAVA},
        empty=True,
    ),
    of_application(
        "build.gradle",
        "version = '2.0' // für alle\n",
        {"src/main/java/A.java": JAVA},
        empty=True,
        writer=Writer.PROGRAMMER,
    ),
    of_application(
        "Gemfile",
        "# für alle\ngem 'puma'\n",
        {"config.ru": "run App\n"},
        empty=True,
        writer=Writer.PROGRAMMER,
    ),
    of_lock(
        "package-lock.json",
        '{"packages": {"node_modules/a": {"version": "1.0.0", "license": "für alle"}}}\n',
    ),
    of_lock("yarn.lock", '# für alle\n"a@^1":\n  version "1.0.0"\n'),
    of_lock(
        "pnpm-lock.yaml",
        "# für alle\npackages:\n\n  a@1.0.0:\n    resolution: {integrity: sha512-a}\n",
    ),
    of_lock("go.sum", "acme.org/x v1.0.0 h1:a=\nacme.org/für v1.0.0 h1:a=\n"),
    of_lock("Gemfile.lock", "GEM\n  specs:\n    rack (1.0)\n\nfür: alle\n"),
)
BY_NAME: Final = {file.name: file for file in FILES}


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """No process of git for each file, and one limit for all, in place of 32 MB."""
    monkeypatch.setattr(folder, "list_git_files", lambda _top: None)
    monkeypatch.setattr(reader, "LOCK_FILE_MAX", PLAN_MAX)


@pytest.mark.parametrize(
    ("name", "form"),
    [(file.name, form) for file in FILES for form, _ in forms(file.text, file.writer)],
)
def test_a_saved_file_means_the_same_or_is_refused_with_the_cause(
    name: str, form: str, tmp_path: Path
) -> None:
    """Never something else, and never as if it were not there."""
    file = BY_NAME[name]
    clean = file.answer(tmp_path / "clean" / "shop", file.text.encode())
    found = file.answer(tmp_path / "saved" / "shop", dict(forms(file.text))[form])
    assert not isinstance(clean, SteadError), clean
    if isinstance(found, SteadError):
        assert form in REFUSED, found
        assert name.rpartition("/")[2] in found.thing
        assert REFUSED[form] in str(found)
    else:
        assert found[0] == clean[0]


@pytest.mark.parametrize("name", BY_NAME)
def test_an_empty_file_is_valid_or_refused_as_empty(name: str, tmp_path: Path) -> None:
    file = BY_NAME[name]
    found = file.answer(tmp_path / "shop", b"")
    assert isinstance(found, SteadError) != file.empty, found
    assert file.empty or "is empty" in str(found) or "is missing" in str(found)


@pytest.mark.parametrize("name", BY_NAME)
def test_a_file_beyond_the_limit_is_refused(name: str, tmp_path: Path) -> None:
    file = BY_NAME[name]
    found = file.answer(tmp_path / "shop", file.text.encode() + b" " * PLAN_MAX)
    is_hint = name in {"Dockerfile", ".env.example"}  # A hint is skipped with a note.
    assert isinstance(found, SteadError) != is_hint
    assert name in str(found)
    assert "is larger than" in str(found)


@pytest.mark.parametrize(
    ("name", "other"),
    [(file.name, other) for file in FILES if file.named for other in names(file.name)],
)
def test_a_file_with_nearly_the_right_name_is_named(name: str, other: str, tmp_path: Path) -> None:
    """What nothing reads looks as if it were in use."""
    file = BY_NAME[name]
    found = file.answer(tmp_path / "shop", file.text.encode(), other)
    said = [str(found)] if isinstance(found, SteadError) else found[1]
    assert any(other in line and name in line for line in said), said
