"""Sample applications for the detection tests."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Any

from builder.detect.application import Application, TrialResult
from builder.detect.compose_selection import Selection
from builder.detect.docker_and_procfile.compose_reader import add_compose_files
from builder.detect.kinds import detect
from builder.detect.plan_text import GeneratedPlan, render_plan
from builder.plan.plan_toml import read_plan
from builder.source.scheme import FetchContext
from hart.toml import loads

FASTAPI = "from fastapi import FastAPI\napp = FastAPI()\n"
EXPRESS = "const app = require('express')();\napp.listen(process.env.PORT || 3000);\n"
FLASK = "from flask import Flask\n\napp = Flask(__name__)\n"
# Each of these is the beginning of a main function, to which a test appends its own code.
GO_MAIN = "package main\n\nfunc main() {\n"
C_MAIN = "int main(int argc, char **argv) {\n  listen(fd, 5);\n"
RUST_MAIN = "fn main() { let listener = TcpListener::bind"
JAVA_MAIN = (
    "package org.acme;\npublic class Main {\n"
    "  public static void main(String[] args) throws Exception {\n"
)

DJANGO_FILES = {
    "manage.py": 'os.environ.setdefault("DJANGO_SETTINGS_MODULE", "site1.settings")',
    "site1/wsgi.py": "",
    "requirements.txt": "Django\ngunicorn\n",
}


def make_application(files: dict[str, str]) -> Application:
    """Create an in-memory application from a mapping of file names to contents."""
    names = tuple(sorted(files, key=lambda name: (name.count("/"), name)))
    application = Application(name="shop", files=names, texts={name: files[name] for name in names})
    nowhere = Path(os.devnull)  # The `compose_program` fixture provides Compose.
    context = FetchContext(plan_dir=nowhere, cache=nowhere, environ=os.environ)
    return add_compose_files(application, nowhere, context, Selection())


def generate_plan_for(files: dict[str, str], trial: TrialResult | None = None) -> GeneratedPlan:
    """Generate and validate a plan for the files, optionally using the result of a trial run."""
    app = make_application(files)
    detection = detect(app)
    assert detection is not None
    generated = render_plan(app, detection, name="shop", origin=None, trial=trial)
    read_plan(generated.files["plan.toml"], thing="plan.toml")
    return generated


def read_defaults(generated: GeneratedPlan) -> dict[str, Any]:
    """Return the parsed default.toml without its `env` table, which must be empty."""
    config = loads(generated.files["default.toml"], thing="default.toml")
    assert config.pop("env") == {}
    return config


def summarize_plan(files: dict[str, str]) -> tuple[str, int | None, str]:
    """Return the plan's start command, port and readiness path (empty for a TCP check).

    Template expressions in the command become uppercase names, such as PORT.
    """
    generated = generate_plan_for(files)
    service = loads(generated.files["plan.toml"], thing="plan.toml")["service"]
    command = re.sub(
        r"\{\{sh (?:cfg|pkg)\.(\w+)\}\}",
        lambda match: match[1].upper(),
        service["run"].strip().splitlines()[-1],
    )
    port = read_defaults(generated).get("port")
    return command, port, service.get("ready", {}).get("http", "").rpartition("}}")[2]
