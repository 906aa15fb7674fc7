"""Tests that a generated plan includes an application's workers, jobs and release commands."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Any

import pytest

from builder.detect.folder_plan import generate_plan
from builder.plan.plan_toml import read_plan
from hart.toml import loads

pytestmark = pytest.mark.usefixtures("compose_program")

FLASK = "from flask import Flask\nimport os\napp = Flask(__name__)\nPORT = os.environ['PORT']\n"
APPLICATION = {
    "requirements.txt": "flask\ngunicorn\n",
    "app.py": FLASK,
    "jobs.py": "while True: pass\n",
}
PROCFILE = """release: python jobs.py migrate
web: gunicorn app:app
worker: python jobs.py --queue mail
nightly: python jobs.py report
console: python -i app.py
"""


def generate(folder: Path, files: dict[str, str]) -> tuple[dict[str, Any], dict[str, str], str]:
    """Write the files and return the parsed plan, all generated files and the findings."""
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    generated = generate_plan(folder)
    assert generated is not None
    read_plan(generated.files["plan.toml"], thing="plan.toml")
    return (
        loads(generated.files["plan.toml"], thing="plan.toml"),
        generated.files,
        "\n".join(map(str, generated.findings)),
    )


def test_a_procfile_becomes_one_plan(tmp_path: Path) -> None:
    """The worker gets the settings of the main process, but not its port."""
    plan, files, findings = generate(
        tmp_path, {**APPLICATION, "Procfile": PROCFILE, ".env.example": "PORT=8000\nQUEUE=mail\n"}
    )
    processes = plan["process"]
    assert list(processes) == ["worker", "nightly", "console"]
    assert processes["worker"]["run"].strip().endswith("exec python3 jobs.py --queue mail")
    assert "export QUEUE=" in plan["service"]["setup"]
    assert "PORT" not in plan["service"]["setup"] + processes["worker"]["run"]
    assert processes["nightly"]["cron"] == "0 3 * * *"
    # A process with zero instances is not started automatically.
    assert processes["console"]["instances"] == 0
    assert files["hooks/release"].endswith("exec python3 jobs.py migrate\n")
    assert "separate plan" not in findings
    assert "guessed: runs nightly daily at 03:00 UTC" in findings


@pytest.mark.parametrize(
    ("url", "is_suggested"),
    [("postgresql+psycopg://db/shop", True), ("postgresql+asyncpg://db/shop?ssl=0", False)],
)
def test_release_hook_suggests_a_database_backup(
    tmp_path: Path, url: str, is_suggested: bool
) -> None:
    """The suggestion is omitted if the URL has options that only the client library supports."""
    _, files, _ = generate(
        tmp_path, {**APPLICATION, "Procfile": PROCFILE, ".env.example": f"DATABASE_URL={url}\n"}
    )
    suggestion = (
        "# pg_dump --format=custom --file={{sh pkg.svc_data_path}}/before-{{pkg.release}}.dump "
        '"postgresql://${DATABASE_URL#*://}"\n'
    )
    assert (suggestion in files["hooks/release"]) is is_suggested


def test_a_procfile_without_a_web_process(tmp_path: Path) -> None:
    """The first process is the main one, unless another process has a typical server name."""
    procfile = "clock: python jobs.py clock\nworker: python jobs.py\n"
    plan, _, _ = generate(tmp_path, {**APPLICATION, "Procfile": procfile})
    assert plan["service"]["run"].strip().endswith("jobs.py clock")
    assert list(plan["process"]) == ["worker"]

    # `api` is a server name, so it becomes the main process instead of `clock`.
    plan, _, _ = generate(
        tmp_path, {**APPLICATION, "Procfile": f"{procfile}api: gunicorn app:app\n"}
    )
    assert list(plan["process"]) == ["clock", "worker"]


def test_local_database_is_migrated_before_each_start(tmp_path: Path) -> None:
    """A host that is added later starts with an empty SQLite database."""
    code = FLASK + "import sqlite3\nsqlite3.connect('shop.db')\n"
    _, files, _ = generate(tmp_path, {**APPLICATION, "app.py": code, "Procfile": PROCFILE})
    assert "hooks/init" in files
    assert "hooks/release" not in files


def test_process_with_another_binary_needs_a_separate_plan(tmp_path: Path) -> None:
    """The package contains only the binary of the main process."""
    go = (
        'package main\n\nimport "net/http"\n\nfunc main() {\n  http.ListenAndServe(":8088", nil)\n'
        "}\n"
    )
    procfile = "web: bin/shop\nworker: bin/mailer\nimport: bin/shop import\n"
    plan, _, findings = generate(
        tmp_path, {"go.mod": "module acme.org/shop\n", "main.go": go, "Procfile": procfile}
    )
    assert list(plan["process"]) == ["import"]
    assert "process worker is not part of this plan" in findings


COMPOSE = """
services:
  web:
    build: .
    ports: ["8000:8000"]
  worker:
    build:
      context: .
    command: ["python", "jobs.py"]  # mail
    depends_on:
      - cache
  beat:
    build: .
    command: >
      python jobs.py
      beat
  cache:
    image: redis:7
    command: redis-server --save ""
volumes:
  data:
"""


def test_a_compose_file_becomes_one_plan(tmp_path: Path) -> None:
    """A service becomes a process if it is built from the application and has its own command."""
    plan, _, _ = generate(
        tmp_path,
        {
            **APPLICATION,
            "compose.yaml": COMPOSE,
            "Dockerfile": 'FROM python\nCMD ["gunicorn", "app:app"]\n',
        },
    )
    assert {
        name: table["run"].split("exec ")[-1].strip() for name, table in plan["process"].items()
    } == {
        "worker": "python3 jobs.py",
        "beat": "python3 jobs.py beat",
    }


def test_uwsgi_daemons_become_processes(tmp_path: Path) -> None:
    """Without its daemons, an application might serve pages but send no mail.

    Daemons that depend on a variable are omitted.
    """
    uwsgi = (
        "[uwsgi]\nmodule = app\nattach-daemon = ./jobs.py mail --loop\nif-env = PORT\n"
        "attach-daemon = ./jobs.py smtpd %(_)\nendif =\n"
    )
    plan, _, findings = generate(tmp_path, {**APPLICATION, "docker/uwsgi.ini": uwsgi})
    assert {
        name: table["run"].split("exec ")[-1].strip() for name, table in plan["process"].items()
    } == {"mail": "python3 jobs.py mail --loop"}
    assert "also runs mail with python3 jobs.py mail --loop (docker/uwsgi.ini" in findings


def test_the_main_service_of_a_compose_file_is_not_started_twice(tmp_path: Path) -> None:
    """The main service is recognized even if every service has a command and none has ports."""
    compose = (
        "services:\n  worker:\n    build: .\n    command: python jobs.py\n  web:\n    build: .\n"
        "    command: gunicorn app:app\n"
    )
    plan, _, _ = generate(tmp_path, {**APPLICATION, "compose.yaml": compose})
    assert list(plan["process"]) == ["worker"]


def test_app_json_cron_jobs_become_scheduled_processes(tmp_path: Path) -> None:
    cron = (
        '{"cron": [{"command": "python jobs.py clean", "schedule": "@daily"}, {"command": 7}, "x"]}'
    )
    plan, _, findings = generate(
        tmp_path, {**APPLICATION, "app.json": cron, "Procfile": "web: gunicorn app:app\n"}
    )
    assert plan["process"]["job-1"]["cron"] == "@daily"
    assert "runs job-1 on the schedule @daily (UTC)" in findings


WEB = "services:\n  web:\n    build: .\n    ports: [8000]\n"


@pytest.mark.parametrize(
    "setting",
    [
        "profiles: [tools]",
        "scale: 0",
        "deploy: {replicas: 0}",
        "scale: ${RESETS:-0}",
        'restart: "no"',
        "restart: no",
        "deploy: {restart_policy: {condition: none}}",
    ],
)
@pytest.mark.parametrize("name", ["reset-db", "nightly-reset"])
def test_one_off_compose_service_is_not_started(tmp_path: Path, name: str, setting: str) -> None:
    """Such a service is neither a worker nor a scheduled job, whatever its name suggests."""
    compose = f"{WEB}  {name}:\n    build: .\n    command: python jobs.py reset\n    {setting}\n"
    plan, files, findings = generate(tmp_path, {**APPLICATION, "compose.yaml": compose})
    assert plan["process"][name].get("instances") == 0
    assert plan["process"][name].get("cron") is None
    assert "hooks/release" not in files
    assert f"does not start {name} automatically" in findings


def test_a_compose_service_behind_a_profile_is_not_taken_for_the_main_one(tmp_path: Path) -> None:
    compose = """services:
      inspect: {build: ., command: python jobs.py, ports: [5678], profiles: [tools]}
      app: {build: ., command: "gunicorn app:app"}
    """
    plan, _, _ = generate(tmp_path, {**APPLICATION, "compose.yaml": compose})
    assert {name: table.get("instances") for name, table in plan["process"].items()} == {
        "inspect": 0
    }


def test_a_compose_service_inherits_the_profile_of_the_one_that_it_extends(tmp_path: Path) -> None:
    compose = """services:
      app: {build: ., command: "gunicorn app:app"}
      tool: {image: tools, profiles: [tools]}
      task: {extends: tool}
      reset: {build: ., command: python jobs.py reset, extends: {service: task}}
    """
    plan, _, _ = generate(tmp_path, {**APPLICATION, "compose.yaml": compose})
    assert {name: table.get("instances") for name, table in plan["process"].items()} == {"reset": 0}


def test_awaited_compose_services_become_the_release_hook(tmp_path: Path) -> None:
    """The services run in dependency order. Those that Compose would not start are omitted."""
    compose = """services:
      fixtures:
        build: .
        entrypoint: [python, jobs.py, fixtures]
        depends_on: {schema: {condition: service_completed_successfully}}
      web:
        build: .
        depends_on:
          fixtures: {condition: service_completed_successfully}
          worker: {condition: service_started}
          wipe: {condition: service_completed_successfully, required: false}
      schema: {build: ., command: sh -c 'python jobs.py schema'}
      worker: {build: ., command: python jobs.py}
      wipe: {build: ., command: python jobs.py wipe, profiles: [tools]}
      sample: {build: ., command: python jobs.py sample}
      e2e:
        image: cypress/included
        profiles: [tools]
        depends_on: {sample: {condition: service_completed_successfully}}
    """
    plan, files, findings = generate(tmp_path, {**APPLICATION, "compose.yaml": compose})
    assert files["hooks/release"].endswith(
        "\npython3 jobs.py schema && exec python3 jobs.py fixtures\n"
    )
    assert {name: table.get("instances") for name, table in plan["process"].items()} == {
        "worker": None,  # The default applies, so the worker is started.
        "wipe": 0,
        "sample": 0,
    }
    assert "once per release (compose.yaml" in findings


def test_a_procfile_overrides_the_release_command_of_a_compose_file(tmp_path: Path) -> None:
    compose = (
        f"{WEB}    depends_on: {{init: {{condition: service_completed_successfully}}}}\n"
        "  init: {build: ., command: python jobs.py}"
    )
    _, files, _ = generate(
        tmp_path, {**APPLICATION, "compose.yaml": compose, "Procfile": "web: gunicorn app:app\n"}
    )
    assert "hooks/release" not in files


AWAITS_INIT = (
    f"{WEB}    depends_on: {{init: {{condition: service_completed_successfully}}}}\n  init:\n"
)


def run_release_hook(directory: Path, compose: str) -> tuple[int, list[str]]:
    """Run the commands of the release hook, and return the exit code and the output lines.

    The fake program `step` prints its arguments, and fails if the first one is `bad`.
    """
    hook = generate(directory, {**APPLICATION, "compose.yaml": compose})[1]["hooks/release"]
    (directory / "step").write_text('#!/bin/sh\necho "$*"\n[ "$1" != bad ]\n')
    (directory / "step").chmod(0o755)
    commands = hook.rpartition("{{/each}}\n")[2]
    result = subprocess.run(
        ["/bin/sh", "-ec", commands],
        env={"PATH": f"{directory}:/bin"},
        capture_output=True,
        text=True,
        check=False,
    )
    return result.returncode, result.stdout.splitlines()


@pytest.mark.parametrize(
    ("settings", "expected_output"),
    [
        ("entrypoint: [step, database]\n    command: [upgrade]", ["database upgrade"]),
        ("entrypoint: [sh, -c]\n    command: ['step one && step two']", ["one", "two"]),
        ("entrypoint: /docker-entrypoint.sh\n    command: step one", ["one"]),
        ("command: |\n      sh -c '\n        step one\n        step two\n      '", ["one", "two"]),
        ("command: |\n      step one\n        --two", ["one --two"]),
        ('command: >\n      sh -c "step one &&\n        step two"', ["one", "two"]),
    ],
)
def test_the_release_hook_runs_what_compose_runs(
    tmp_path: Path, settings: str, expected_output: list[str]
) -> None:
    assert run_release_hook(tmp_path, f"{AWAITS_INIT}    build: .\n    {settings}\n") == (
        0,
        expected_output,
    )


@pytest.mark.parametrize("script", ["step one; step two", "step one || true"])
def test_the_release_hook_fails_at_the_first_service_that_fails(
    tmp_path: Path, script: str
) -> None:
    compose = f"""{AWAITS_INIT}    build: .
    command: sh -c '{script}'
    depends_on: {{schema: {{condition: service_completed_successfully}}}}
  schema: {{build: ., command: step bad}}
"""
    assert run_release_hook(tmp_path, compose) == (1, ["bad"])


@pytest.mark.parametrize(
    "settings", ["build: {context: ., dockerfile: Dockerfile.migrate}", "build: .\n    user: root"]
)
def test_an_awaited_service_that_needs_its_container_does_not_block_releases(
    tmp_path: Path, settings: str
) -> None:
    compose = f"{AWAITS_INIT}    {settings}\n    command: chown -R 1000 /data\n"
    _, files, findings = generate(tmp_path, {**APPLICATION, "compose.yaml": compose})
    assert "hooks/release" not in files
    assert "does not start init automatically" in findings
