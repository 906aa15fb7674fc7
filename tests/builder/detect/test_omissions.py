"""Tests that plan generation never drops a project's settings silently.

Each declaration in a Procfile, Dockerfile, Compose file or version file must either appear in the
plan or be reported as skipped.
"""

import pytest

from builder.detect.application import TrialResult
from builder.detect.folder_plan import generate_plan
from builder.detect.monorepo.former_plan import FormerPlan
from builder.plan.plan_toml import read_plan
from builder.source import folder
from hart.toml import loads
from tests.support.builder.sample_applications import EXPRESS, generate_plan_for

pytestmark = pytest.mark.usefixtures("compose_program")

NODE = {"package.json": "{}", "server.js": f"{EXPRESS}process.env.DB_FILE", "job.js": ""}
PYTHON = {"app.py": 'HTTPServer(("", os.environ["PORT"]), os.environ["KEY"]).serve_forever()'}
WEB = "services:\n  web: {build: ., image: shop, ports: [3000]}\n"


@pytest.fixture
def generate(tmp_path, monkeypatch):
    monkeypatch.setattr(folder, "list_git_files", lambda _top: None)

    def generate(files, **options):
        for name, data in files.items():
            (tmp_path / name).parent.mkdir(exist_ok=True)
            (tmp_path / name).write_bytes(data if isinstance(data, bytes) else data.encode())
        return generate_plan(tmp_path, **options)

    return generate


def list_skipped(plan):
    return [str(finding) for finding in plan.findings if finding.skipped]


@pytest.mark.parametrize(
    ("file", "text", "expected"),
    [
        ("Procfile", "web: sh -c 'a' && sh -c 'b'", "sh -c 'a' && exec sh -c 'b'"),
        ("Procfile", "web: node server.js '{name} {data}'", "server.js '{name} {data}'"),
        ("Procfile", "release : node job.js # don't", "exec node job.js\n"),
        ("docker/Dockerfile", "FROM a\n CMD node \\\njob.js \\\n-v", "exec node job.js -v"),
        ("Dockerfile", "ENV TZ=Europe/Rome\nCMD node job.js", 'TZ = "Europe/Rome"'),
        ("Dockerfile", "ENV API=https://a/b\nCMD node job.js", 'API = "https://a/b"'),
        ("Dockerfile", "ARG V=18\nFROM node:${V}-slim", "nodejs/18"),
        ("Dockerfile", "FROM node:hydrogen-slim", "nodejs/18"),
        (".nvmrc", "# as in CI\n18\n", "nodejs/18"),
        ("package.json", '{"scripts": {"start": "node job.js {name}"}}', "job.js {name}"),
        ("Dockerfile", 'ENTRYPOINT node job.js\nCMD ["--help"]', "exec node job.js\n"),
        (".nvmrc", "lts/gallium", "nodejs/16"),
        (".env.example", "TITLE=Pad\r\n".encode("utf-16"), 'title = ""'),
        ("compose.yml", WEB + "  a: {image: shop, command: node job.js $$N}", 'job.js "$N"'),
        ("compose.yml", WEB + "  a: {extends: web, entrypoint: node job.js}", "[process.a]"),
        ("compose.yml", WEB + '  a: {build: ., command: [sh, -c, "a\\nb"]}', "exec sh -c 'a\nb'"),
        ("compose.yml", WEB + "  a: {build: ., command: a, environment: [Q=1]}", '{ Q = "1" }'),
        (
            "compose.yml",
            "services: {a: {build: ., environment: [DB_FILE=/v/a.db], volumes: ['s:/v']}}",
            "DB_FILE={{sh pkg.svc_data_path}}/v/a.db",
        ),
        (
            "compose.yml",
            "services: {db: {image: postgres}, a: {environment: [DB_HOST=db, A_DB_TYPE=postgres]}}",
            'A_DB_TYPE = "postgres"',
        ),
    ],
)
def test_a_declaration_reaches_the_plan(generate, file, text, expected):
    plan = generate(NODE | {file: text})
    assert expected in "".join(plan.files.values())
    assert list_skipped(plan) == []


@pytest.mark.parametrize(
    ("file", "text", "subject"),
    [
        ("Procfile", "web: node server.js\nrelease node job.js", "line 2"),
        ("Dockerfile", "VOLUME /database", "/database"),
        ("Dockerfile", "VOLUME '/a\\M'\nCMD node job.js", "/a"),
        ("Dockerfile", "ENV STORE=/srv/a", "STORE"),
        ("Dockerfile", "RUN apk add git", "RUN"),
        (".python-version", "venv311", "venv311"),
        (".env.example", b"\x00\x01\x02\xff\x00", ".env.example"),
        ("compose.yml", "services: [", "all services"),
        ("compose.yml", WEB + "  mail: {build: ., command: python a.py}", "mail"),
    ],
)
def test_an_omission_is_reported(generate, file, text, subject):
    (message,) = list_skipped(generate(NODE | {file: text}))
    assert file in message
    assert subject in message


def test_a_service_with_an_unknown_base_is_not_started(generate):
    plan = generate(NODE | {"compose.yml": WEB + "  a: {build: ., command: a, extends: b}"})
    assert "process" not in loads(plan.files["plan.toml"], thing="")
    assert list(plan.questions) == ["compose.yml"]


@pytest.mark.parametrize(("value", "questions"), [("1", ["variables"]), ("0", [])])
def test_a_dropped_development_switch_is_a_question(generate, value, questions):
    compose = f"services: {{web: {{build: ., environment: [DEBUG={value}]}}}}"
    assert list(generate(NODE | {"compose.yml": compose}).questions) == questions


@pytest.mark.parametrize("kind", [None, "python"])
def test_a_worker_in_another_language_gets_its_own_plan(generate, kind):
    plan = generate(PYTHON | {"Procfile": "web: python app.py\nmail: node job.js"}, kind=kind)
    assert "[process." not in plan.files["plan.toml"]
    assert "--process mail" in list_skipped(plan)[0]
    assert "exec node job.js" in generate({}, process="mail").files["plan.toml"]


def test_a_match_in_source_code_is_a_guess_until_the_trial_run():
    """The code seems to require KEY, until a trial run shows that it starts without KEY.

    A trial run starts the program in a sandbox during the first build.
    """
    findings = [finding for finding in generate_plan_for(PYTHON).findings if finding.key]
    assert {finding.label for finding in findings} == {"guessed", "note"}
    assert "KEY" in str(findings)
    assert "KEY" not in str(generate_plan_for(PYTHON, TrialResult(listens=True)).findings)


def test_a_link_to_itself_does_not_prevent_a_plan(generate, tmp_path):
    (tmp_path / ".nvmrc").symlink_to(".nvmrc")
    assert ".nvmrc" in list_skipped(generate(NODE))[0]


@pytest.mark.parametrize("variable", ["DB_FILE", "STORE"])
def test_a_newly_read_volume_does_not_move_existing_data(generate, variable):
    """A new plan uses the volume's path, but an update of an existing plan does not."""
    code = f"{EXPRESS}new Database(process.env.{variable} || 'a.db')"
    old = read_plan(generate(NODE | {"server.js": code}).files["plan.toml"], thing="")
    files = {"docker/Dockerfile": f"VOLUME /v\nENV {variable}=/v/a.db"}
    assert "/v/a.db" in generate(files).files["plan.toml"]
    assert "/v/a.db" not in generate({}, existing_plan=FormerPlan.from_plan(old)).files["plan.toml"]
