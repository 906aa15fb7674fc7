"""Sample applications for the detection tests."""

from __future__ import annotations

from builder.detect.application import Application, TrialResult
from builder.detect.kinds import detect
from builder.detect.plan_text import GeneratedPlan, render_plan
from builder.plan.plan_toml import read_plan

FASTAPI = "from fastapi import FastAPI\napp = FastAPI()\n"
EXPRESS = "const app = require('express')();\napp.listen(process.env.PORT || 3000);\n"


def application(files: dict[str, str]) -> Application:
    names = tuple(sorted(files, key=lambda name: (name.count("/"), name)))
    return Application(name="shop", files=names, texts={name: files[name] for name in names})


def plan_of(files: dict[str, str], seen: TrialResult | None = None) -> GeneratedPlan:
    one = application(files)
    found = detect(one)
    assert found is not None
    written = render_plan(one, found, name="shop", origin=None, trial=seen)
    read_plan(written.files["plan.toml"], thing="plan.toml")
    return written
