"""Tests for removing development tools, such as file watchers, from start commands."""

from __future__ import annotations

import pytest

from builder.detect.application import Application, StartCommand
from builder.detect.development import strip_development_tools
from builder.detect.languages.node import needs_dev_dependency

APPLICATION = Application(
    name="shop", files=("package.json", "config/prod.env"), texts={"package.json": "{}"}
)
COMMANDS = {  # Maps each original command to the production command.
    "node --env-file=.env server.js": "node server.js",
    "node --env-file .env --watch server.js --watch": "node server.js --watch",
    "node -r dotenv/config --inspect=0.0.0.0:9229 server.js": "node -r dotenv/config server.js",
    "dotenv -e .env -- node server.js": "node server.js",
    "dotenv -e .env.production -- next start -p 3000": "next start -p 3000",
    "dotenv -f .env run -- gunicorn app:app": "gunicorn app:app",
    "dotenvx run -- node server.js": "node server.js",
    "env-cmd -f .env node server.js": "node server.js",
    "env-cmd .env node server.js": "node server.js",
    "nodemon": "node .",
    "NODE_ENV=production nodemon -w src dist/a.js": "NODE_ENV=production node dist/a.js",
    "nodemon --exec ts-node src/index.ts": "ts-node src/index.ts",
    "nodemon -x 'node --inspect' server.js": "node server.js",
    "ts-node-dev --respawn --transpile-only src/index.ts": "ts-node --transpile-only src/index.ts",
    "tsx watch --clear-screen=false --env-file=.env src/index.ts": "tsx src/index.ts",
    "bun --hot src/index.ts": "bun src/index.ts",
    (
        "uvicorn app.main:app --reload-dir app --reload --port 8000"
    ): "uvicorn app.main:app --port 8000",
    "gunicorn --reload app:app": "gunicorn app:app",
    "flask --app a run --debug --host 0.0.0.0": "flask --app a run --host 0.0.0.0",
    "fastapi dev main.py": "fastapi run main.py",
    "watchmedo auto-restart --recursive -p '*.py' -- python app.py": "python app.py",
    "watchfiles 'python main.py' app": "python main.py",
    "rerun 'rackup -p 9292'": "rackup -p 9292",
    "uv run --no-dev main.py": "python3 main.py",
    "uv run -m app": "python3 -m app",
    (
        "python manage.py migrate && poetry run gunicorn a:b"
    ): "python manage.py migrate && gunicorn a:b",
    "pm2 start a.js -i 2": "pm2-runtime start a.js -i 2",
    "forever start -l a.log -a a.js": "node a.js",
    "npx nodemon a.js": "node a.js",
    "npx tsx --inspect a.ts": "npx tsx a.ts",
    "set -a; . ./.env; set +a; node server.js": "node server.js",
    "export $(grep -v '^#' .env | xargs) && node server.js": "node server.js",
    "env $(cat .env | xargs) node server.js": "env node server.js",
}
UNCHANGED = (
    "node server.js --watch",
    "node --env-file=config/prod.env server.js",
    "dotenv -e config/prod.env -- node server.js",
    "gunicorn  app:app 2>&1 | tee log & wait",
    "npx serve -s build",
    "java -jar app.jar --debug",
)


@pytest.mark.parametrize("command", COMMANDS)
def test_development_tools_are_removed_and_reported(command: str) -> None:
    """A package contains no .env file, and its files never change."""
    start = strip_development_tools(StartCommand(command=command), APPLICATION)
    assert start.command == COMMANDS[command]
    assert start.removed_parts


@pytest.mark.parametrize("command", UNCHANGED)
def test_production_commands_are_unchanged(command: str) -> None:
    """An env file option is kept if the file is part of the package."""
    assert strip_development_tools(StartCommand(command=command), APPLICATION) == StartCommand(
        command=command
    )


def test_nodemon_is_replaced_by_the_command_in_nodemon_json() -> None:
    application = Application(
        name="shop",
        files=("nodemon.json",),
        texts={"nodemon.json": '{"exec": "node --import tsx src/a.ts"}'},
    )
    assert (
        strip_development_tools(StartCommand(command="nodemon"), application).command
        == "node --import tsx src/a.ts"
    )


@pytest.mark.parametrize(
    ("command", "is_needed"),
    [
        ("node server.js", False),
        ("node -r ts-node/register a.ts", True),
        ("node --import=tsx a.ts", True),
        ("node_modules/.bin/tsx a.ts", True),
    ],
)
def test_only_whole_words_name_a_development_package(command, is_needed) -> None:
    manifest = {"devDependencies": dict.fromkeys(("@eslint/js", "@types/node", "ts-node", "tsx"))}
    assert needs_dev_dependency(manifest, "node", command) == is_needed
