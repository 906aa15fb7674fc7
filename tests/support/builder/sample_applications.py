"""Sample applications for the detection tests."""

from __future__ import annotations

from builder.detect.application import Application, TrialResult
from builder.detect.kinds import detect
from builder.detect.plan_text import GeneratedPlan, render_plan
from builder.plan.plan_toml import read_plan

FASTAPI = "from fastapi import FastAPI\napp = FastAPI()\n"
EXPRESS = "const app = require('express')();\napp.listen(process.env.PORT || 3000);\n"


def make_application(files: dict[str, str]) -> Application:
    """Create an in-memory application from a mapping of file names to contents."""
    names = tuple(sorted(files, key=lambda name: (name.count("/"), name)))
    return Application(name="shop", files=names, texts={name: files[name] for name in names})


def generate_plan_for(files: dict[str, str], trial: TrialResult | None = None) -> GeneratedPlan:
    """Generate and validate a plan for the files, optionally using the result of a trial run."""
    app = make_application(files)
    detection = detect(app)
    assert detection is not None
    generated = render_plan(app, detection, name="shop", origin=None, trial=trial)
    read_plan(generated.files["plan.toml"], thing="plan.toml")
    return generated
