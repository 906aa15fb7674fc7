"""A plan agrees with what Compose itself makes of the files, or Stead asks."""

import codecs
import json
import shlex
import subprocess
import tomllib
from pathlib import Path
from typing import NamedTuple

import pytest
from click.testing import CliRunner

from builder.cli.plan import plan_init
from builder.detect.compose_selection import Selection
from builder.image.engine import Engine
from builder.plan.questions import read_questions
from steadlib.errors import PlanError
from tests.support.errors import raises_error

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("compose_program")]

DOCKERFILE = 'FROM base AS production\nEXPOSE 80\nCMD ["serve"]\n'
BASE = """
services:
  web:
    build: .
    command: serve --fast
    user: "7"
    ports: ["8000:8000"]
    environment: {TITLE: für alle, SKIP_LOGIN: 1, DB_HOST: db, DB_PASSWORD: a}
    volumes: ["uploads:/uploads"]
  worker: {build: ., command: work, user: "7"}
  db: {image: "postgres:17", environment: {POSTGRES_PASSWORD: a}}
volumes: {uploads: {}}
"""
BOTH = "compose.yaml:compose.prod.yaml"


class Layout(NamedTuple):
    """An application's files, the list that the plan must record, and the expected questions."""

    files: dict[str, str]
    recorded: str = "compose.yaml"
    questions: tuple[str, ...] = ()
    environ: tuple[tuple[str, str], ...] = ()


def web(fields: str, rest: str = "") -> str:
    return f"services:\n  web: {{{fields}}}\n{rest}"


def single(fields: str, rest: str = "", **files: str) -> dict[str, str]:
    return {"compose.yaml": web(f"build: ., ports: [80], {fields}", rest), **files}


def overridden(text: str) -> dict[str, str]:
    return {"compose.yaml": BASE, "compose.prod.yaml": text}


TARGET = "build: {context: ., target: production}"
JOBS = "  jobs: {build: ., command: work, profiles: [queue]}"
LAYOUTS = {
    "override that only names a target": Layout(
        overridden(web(TARGET, f"  worker: {{{TARGET}}}")), BOTH, ("compose",)
    ),
    "incomplete override": Layout(overridden(web("environment: [TITLE=b]")), BOTH),
    "override in another directory": Layout(
        {"compose.yaml": BASE, "deploy/prod.yml": web("volumes: ['./files:/files']")},
        "compose.yaml:deploy/prod.yml",
        environ=(("COMPOSE_FILE", "compose.yaml:./deploy/prod.yml"),),
    ),
    "complete file beside the default one": Layout(
        single("command: a", **{"compose.prod.yaml": web("build: ., ports: [81]")}),
        "compose.prod.yaml",
        ("compose",),
    ),
    "automatic override": Layout(
        {"compose.yaml": BASE, "compose.override.yaml": web("command: debug")},
        questions=("compose",),
    ),
    "automatic override beside a production file": Layout(
        overridden(web("restart: always")) | {"compose.override.yaml": web("command: debug")}, BOTH
    ),
    "reset of a command": Layout(overridden(web("command: !reset null")), BOTH),
    "reset of a user": Layout(
        overridden(web("user: !reset null", "  worker: {user: !reset null}")), BOTH
    ),
    "reset of a variable": Layout(overridden(web("environment: {SKIP_LOGIN: !reset null}")), BOTH),
    "reset of a service": Layout(overridden(web("init: false", "  worker: !reset null")), BOTH),
    "replaced environment": Layout(
        overridden(web("environment: !override {DB_HOST: db, DB_PASSWORD: a}")), BOTH
    ),
    "replaced ports and volumes": Layout(
        overridden(web("ports: !override ['81:81'], volumes: !override ['uploads:/b']")), BOTH
    ),
    "COMPOSE_FILE in .env": Layout(
        {
            "compose.yaml": BASE,
            "live.yml": web("command: live"),
            ".env": "COMPOSE_FILE=compose.yaml:live.yml",
        },
        "compose.yaml:live.yml",
    ),
    "COMPOSE_FILE for development in .env": Layout(
        {
            "compose.yaml": BASE,
            "compose.dev.yaml": web("command: debug"),
            ".env": "COMPOSE_FILE=compose.yaml:compose.dev.yaml",
        },
        "compose.yaml:compose.dev.yaml",
        ("compose",),
    ),
    "include": Layout(
        {
            "compose.yaml": "include: [lib/all.yml]",
            "lib/all.yml": BASE.replace("build: .", "build: .."),
        }
    ),
    "include with overrides": Layout(
        {
            "compose.yaml": "include: [{path: [a.yml, b.yml]}]",
            "a.yml": BASE,
            "b.yml": web("command: !override [b]"),
        }
    ),
    "include with its own .env": Layout(
        {
            "compose.yaml": "include: [lib/a.yml]",
            "lib/a.yml": web("build: .., ports: [80], environment: ['A=${A:-no}', 'B=${B}']"),
            "lib/.env": "A=inner\nB=inner",
            ".env": "B=outer",
        }
    ),
    "include with an env_file": Layout(
        {
            "compose.yaml": "include: [{path: a.yml, env_file: values}]",
            "a.yml": web("build: ., ports: ['${P:-1}']"),
            "values": "P=82",
        }
    ),
    "extends across files": Layout(
        {
            "compose.yaml": web("extends: {file: lib/a.yml, service: a}, environment: [B=own]"),
            "lib/a.yml": "services: {a: {extends: {file: b.yml, service: b}, command: a}}",
            "lib/b.yml": "services: {b: {build: .., ports: [83], environment: {A: b, B: b}}}",
        }
    ),
    "production file that extends the default one": Layout(
        single("command: a")
        | {"compose.prod.yaml": web("extends: {file: compose.yaml, service: web}, command: b")},
        "compose.prod.yaml",
    ),
    "anchors": Layout(
        {"compose.yaml": "x-a: &a {build: ., ports: [84], command: a}\n" + web("<<: *a, user: b")}
    ),
    "inactive profile": Layout(single("", JOBS)),
    "profile in the shell": Layout(single("", JOBS), environ=(("COMPOSE_PROFILES", "a,queue"),)),
    "profile in .env": Layout(single("", JOBS) | {".env": "COMPOSE_PROFILES=queue"}),
    "operators": Layout(
        single("environment: ['A=${NO:-${B}}', 'C=${E-x}${E:-y}${B:+z}', 'D=$$B'], user: $B")
        | {".env": "B=b\nE="}
    ),
    "variables in ports and volumes": Layout(
        {"compose.yaml": web("build: ., ports: ['1:${P:-85}'], volumes: ['${D:-./d}:${T:-/t}']")}
    ),
    "variables in fields that Compose validates": Layout(
        single(
            "pull_policy: '${P:-always}', ulimits: {a: '${N:-1}', b: {soft: 1, hard: '${N:-2}'}}",
            "networks: {proxy: {external: '${E:-true}'}}",
        )
    ),
    "Compose's own syntax in an env_file": Layout(
        single(
            "env_file: a",
            a="A=`a`\nB= #b\nC:c\nD=\\$C\nE=\"e\\\\$C\\t\\$C\" # e\nF=f\t#f\nG='g\\'\ng'\nH=“h”",
        )
    ),
    "variable that .env defines twice": Layout(
        single("environment: [A, B]") | {".env": "A=1\nB=${A}\nA=2"}
    ),
    "references in an env_file": Layout(
        single(
            "env_file: [a, b], environment: {OWN: own}",
            a="SITE=https://${DOMAIN}/x\nOWN=a\nLATER=a",
            b="LATER=b\nLITERAL='${DOMAIN}'\nCOPY=\"${SITE}/y\"\nOTHER=${NO:-c}",
        )
        | {".env": "DOMAIN=shop.test"}
    ),
    "raw env_file": Layout(single("env_file: [{path: a, format: raw}]", a='A="$B" # c')),
    "numbers and booleans": Layout(single("environment: {A: 1.50, B: true, C: yes, D: 0x10}")),
    "NFS volume": Layout(
        single("volumes: ['nfs:/a']", "volumes: {nfs: {driver_opts: {type: nfs, device: ':/a'}}}"),
        questions=("web.volumes",),
    ),
}


@pytest.fixture(autouse=True)
def _application(tmp_path, monkeypatch) -> None:
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    monkeypatch.setattr("builder.detect.image.generate.find_engine", lambda _: Engine("podman", ""))


def write(files: dict[str, str]) -> None:
    for name, text in ({"Dockerfile": DOCKERFILE, "index.html": ""} | files).items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(text)


def init(*options: str) -> dict[str, str]:
    """Run `stead plan init`, and return the plan's files."""
    assert CliRunner().invoke(plan_init, options, catch_exceptions=False).exit_code == 0
    return {path.name: path.read_text() for path in Path("habitat").glob("*.*")}


def list_questions() -> tuple[str, ...]:
    return tuple(read_questions(Path("habitat/questions.toml")))


def summarize_plan(files: dict[str, str]) -> dict:
    plan = tomllib.loads(files["plan.toml"])
    processes = plan.get("process", {})
    return {
        "command": shlex.split(plan["service"].get("run", ""))[2:],
        "environment": tomllib.loads(files["default.toml"])["env"],
        "port": plan["image"]["ports"]["port"],
        "user": plan["image"].get("user"),
        "target": plan["image"].get("target"),
        "volumes": plan["image"].get("volumes", []),
        "others": {name for name in processes if processes[name].get("instances") != 0}
        | set(plan["image"].get("hosts", ())),
    }


def summarize_compose(program: Path, recorded: str, environ: dict[str, str]) -> dict:
    """Return what Compose would run in the application's own directory."""
    environ = {**environ, "COMPOSE_FILE": recorded, "DOCKER_HOST": f"unix://{Path.cwd()}/none"}
    output = subprocess.check_output([program, "config", "--format=json"], env=environ, text=True)
    services = json.loads(output.replace("$$", "$"))["services"]
    main = services.pop("web")
    environment = main.get("environment", {})
    environment.pop("DB_PASSWORD", None)  # The plan gets a generated one.
    return {
        "command": main.get("command") or [],
        "environment": environment,
        "port": main["ports"][0]["target"],
        "user": main.get("user"),
        "target": main["build"].get("target"),
        "volumes": [mount["target"] for mount in main.get("volumes", ())],
        "others": set(services),
    }


@pytest.mark.parametrize("name", LAYOUTS)
def test_the_plan_agrees_with_compose(name, compose_program, monkeypatch) -> None:
    layout = LAYOUTS[name]
    write(layout.files)
    subprocess.run("git init -q && git add -f .", shell=True, check=True)
    for variable, value in layout.environ:
        monkeypatch.setenv(variable, value)
    files = init()
    assert ":".join(Selection.from_plan(files["plan.toml"]).paths) == layout.recorded
    assert list_questions() == layout.questions
    expected = summarize_compose(compose_program, layout.recorded, dict(layout.environ))
    assert summarize_plan(files) == expected


@pytest.mark.parametrize("is_tracked", [True, False])
def test_a_name_with_dots_in_an_env_file_is_a_question(is_tracked) -> None:
    write(single("env_file: .env") | {".env": "spring.profiles.active=hunter2"})
    subprocess.run(["git", "init", "-q"], check=True)
    if is_tracked:
        subprocess.run(["git", "add", "-f", "."], check=True)
    assert "hunter2" not in "".join(init().values())
    assert list_questions() == ("names",)


@pytest.mark.parametrize("options", [[], ["--native"]])
def test_the_advised_list_is_recorded_and_kept(options, monkeypatch) -> None:
    write(overridden(web("build: ., init: true")) | {"compose.b.yaml": web("image: a")})
    init(*options)
    advice = read_questions(Path("habitat/questions.toml"))["compose"].advice
    chosen = advice.splitlines()[-1].split()[0].removeprefix("COMPOSE_FILE=")
    Path("habitat").rename("../former")
    monkeypatch.setenv("COMPOSE_FILE", chosen)
    monkeypatch.setenv("COMPOSE_PROFILES", "queue")
    expected = Selection(tuple(chosen.split(":")), ("queue",))
    assert Selection.from_plan(init(*options)["plan.toml"]) == expected
    assert "compose" not in list_questions()
    monkeypatch.setenv("COMPOSE_FILE", "compose.b.yaml")
    monkeypatch.delenv("COMPOSE_PROFILES")
    assert Selection.from_plan(init("--update")["plan.toml"]) == expected
    Path("compose.prod.yaml").unlink()
    with raises_error(PlanError.error_code, thing="compose.prod.yaml"):
        init("--update")


@pytest.mark.parametrize("options", [[], ["--native"]])
def test_no_private_value_reaches_the_plan(options, monkeypatch) -> None:
    fields = """command: 'a ${A:-a} $B', user: '${B}', env_file: [.env, b.env],
        environment: [A, 'B=${B:-b}', SHELLS, 'C=${SHELLS:-c}', HOME, PWD, DOCKER_HOST, INNER]"""
    worker = web("").replace("web: {}", f"jobs: {{build: .., {fields}}}")
    files = single(fields, "include: [lib/a.yml]") | {"lib/a.yml": worker}
    private = dict.fromkeys([".env", "b.env", "lib/.env"], "A=hunter2\nB=hunter2\nINNER=hunter2")
    write(files | private | {".env.example": "SHELLS=hunter2"})
    monkeypatch.setenv("SHELLS", "hunter2")
    text = "".join(init(*options).values())
    assert [word for word in ("hunter2", "stead-compose", str(Path.cwd())) if word in text] == []
    assert list_questions()
    assert "compose.yaml" not in list_questions()


@pytest.mark.parametrize(
    "text",
    [
        "include: ['https://127.0.0.1:1/a.git']",
        "include: ['oci://127.0.0.1:1/a']",
        "include: [../outside.yml]",
        "include: [missing.yml]",
        web("extends: {file: ../outside.yml, service: web}"),
    ],
)
def test_a_file_that_the_application_lacks_is_a_question(text) -> None:
    write({"compose.yaml": text, "../outside.yml": web("build: shop, command: hunter2")})
    assert "hunter2" not in "".join(init().values())
    assert list_questions() == ("compose.yaml",)


SAVED_FORMS = {
    "BOM": lambda text: codecs.BOM_UTF8 + text.encode(),
    "CRLF": lambda text: text.replace("\n", "\r\n").encode(),
    "CR": lambda text: text.replace("\n", "\r").encode(),
    "UTF-16": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "UTF-16 big-endian": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "Windows-1252": lambda text: text.encode("cp1252"),
    "trailing blanks": lambda text: text.replace("\n", " \t\n").encode(),
    "document markers": lambda text: f"---\n{text}\n...\n".encode(),
}


@pytest.mark.parametrize("form", SAVED_FORMS)
def test_files_give_the_same_plan_however_they_are_saved(form) -> None:
    files = {
        "compose.yaml": "include: [base.yml]\n",
        "base.yml": BASE.lstrip(),
        "compose.prod.yaml": web("environment: [B=schön]"),
    }
    write(files)
    expected = init()
    Path("habitat").rename("../former")
    for name, text in files.items():
        Path(name).write_bytes(SAVED_FORMS[form](text))
    assert "für alle" in expected["default.toml"]
    assert init() == expected
