"""Tests for choosing between guessed start commands by running them during the first build."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from builder.detect.folder_plan import generate_plan
from builder.detect.kinds import detect
from builder.detect.trial_run.core.conclusions import Facts, diagnose_failure, may_try_other_start
from builder.execution.sandbox.host import find_bubblewrap
from tests.support.builder.sample_applications import EXPRESS, FASTAPI, make_application
from tests.support.builder.sample_projects import SERVER
from tests.support.builder.workshop import Workshop

TOOL = "import subprocess\nsubprocess.run(['true'])\n"
NODE = {"server.js": EXPRESS, "index.js": EXPRESS}
NUXT = '{"scripts": {"build": "nuxt build"}, "dependencies": {"nuxt": "3"}}'


@pytest.mark.parametrize(
    ("files", "commands"),
    [
        ({"main.py": TOOL, "web.py": SERVER}, ["python3 main.py", "python3 web.py"]),
        (
            {"main.py": TOOL, "web.py": SERVER, "Procfile": "web: python main.py"},
            ["python3 main.py"],
        ),
        (
            {"requirements.txt": "uvicorn", "api/main.py": FASTAPI + "uvicorn.run(app)"},
            ["uvicorn api.main:app", "python3 api/main.py"],
        ),
        (
            {"requirements.txt": "gunicorn", "app.py": "app = Flask('a')\napp.run(debug=True)"},
            ["gunicorn app:app"],
        ),
        ({**NODE, "package.json": '{"main": "index.js"}'}, ["node index.js", "node server.js"]),
        ({**NODE, "package.json": '{"scripts": {"start": "node a.js"}}'}, ["node a.js"]),
        (
            {"app.js": EXPRESS, "package.json": NUXT},
            ["node app.js", "node .output/server/index.mjs"],
        ),
        (
            {"deno.json": "{}", "main.ts": "serve()", "app.ts": "serve()"},
            ["deno run --cached-only -A main.ts", "deno run --cached-only -A app.ts"],
        ),
    ],
)
def test_only_guessed_start_commands_have_alternatives(
    files: dict[str, str], commands: list[str]
) -> None:
    starts = [
        detect(replace(make_application(files), guess_index=index)).start for index in range(3)
    ]
    # An index beyond the available guesses selects the last one.
    assert [start.command for start in starts] == [commands[0], commands[-1], commands[-1]]


@pytest.mark.parametrize(
    ("exit_code", "output", "for_same_file", "for_other_file"),
    [
        (0, "", True, True),  # A clean exit suggests a tool rather than a server.
        (0, "Error: no license", True, False),
        (1, "No module named 'models'", True, False),
        (0, "connect ECONNREFUSED 127.0.0.1:27017", False, False),  # A database is missing.
        (None, "", False, False),  # The program is still running.
    ],
)
def test_failing_program_is_not_replaced_by_a_different_file(
    exit_code: int | None, output: str, for_same_file: bool, for_other_file: bool
) -> None:
    """A program that crashes may be the real server, so another file must not replace it.

    The flags say whether another command may be tried for the same file, and for another file.
    """
    result = diagnose_failure(Facts(exit_code=exit_code, output=output))
    assert may_try_other_start(result, is_same_file=True) == for_same_file
    assert may_try_other_start(result, is_same_file=False) == for_other_file


@pytest.mark.slow
@pytest.mark.parametrize(
    ("app", "edit", "script"),
    [(TOOL, "", "server.py"), (TOOL + "1 / 0", "", "main.py"), (TOOL, "# edited\n", "main.py")],
    ids=["tools", "crash", "edited"],
)
def test_the_first_guess_that_serves_is_packaged(
    tmp_path: Path, app: str, edit: str, script: str
) -> None:
    """A crash ends the search, and an edited plan keeps its command."""
    workshop = Workshop(tmp_path)
    if not find_bubblewrap(workshop.root, os.environ).program:
        pytest.skip("no sandbox here")
    directory = tmp_path / "shop"
    (directory / "habitat").mkdir(parents=True)
    server = "open('orders' + str(1), 'a').close()\n" + SERVER
    for name, text in {"main.py": TOOL, "app.py": app, "server.py": server, "z.py": server}.items():
        (directory / name).write_text(text)
    files = generate_plan(directory, own_runtime=False).files
    files["plan.toml"] += edit
    for name, text in files.items():
        (directory / "habitat" / name).write_text(text)
    built = workshop.build(directory, environ=os.environ)
    plan = (directory / "habitat/plan.toml").read_text()
    assert f"exec python3 {script}" in plan
    assert f"exec python3 {script}" in (workshop.install(built).path / "hooks/run").read_text()
    # The file that server.py writes is recorded as data only if server.py was chosen.
    assert ('"app/orders1"' in plan) == (script == "server.py")
