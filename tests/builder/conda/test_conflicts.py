"""Tests for the conflicts that a build reports within and between conda-forge environments."""

import hashlib
import json
import shutil
from pathlib import Path

import pytest

from builder.cli.plan_pin_all import update_plans
from builder.conda.lock import read_lock
from builder.execution.reporter import Reporter
from builder.source.scheme import FetchContext
from hart.installed.tree import InstalledTree
from steadlib.errors import ConflictError
from tests.support.builder.conda_mirror import NATIVE, pack, render_plan
from tests.support.builder.conda_plans import pin_plan

pytestmark = pytest.mark.slow


@pytest.fixture
def warnings(monkeypatch):
    texts = []
    monkeypatch.setattr(Reporter, "warning", lambda _, text: texts.append(text))
    return texts


@pytest.fixture
def overlapping_plan(mirror, workshop):
    mirror.add("rival", "1.0", files={"bin/tool": "other"})
    return workshop.plan(render_plan(["conda:tool", "conda:rival"]))


def test_overlapping_code_fails_a_new_lock(workshop, overlapping_plan):
    for lock in (workshop.build, workshop.build, lambda plan: pin_plan(workshop, plan)):
        with pytest.raises(ConflictError) as caught:
            lock(overlapping_plan)
        assert caught.value.data["overlaps"] == [["rival", "tool"]]
    assert not (overlapping_plan / "conda.lock").exists()
    assert not list(workshop.root.artifacts.glob("*.hart"))


def test_a_package_without_checksums_is_compared_too(mirror, workshop, overlapping_plan):
    name = "rival-1.0-0.tar.bz2"
    record = mirror.records[NATIVE][name]
    archive = pack({"info/index.json": json.dumps(record).encode(), "bin/tool": b"other"})
    mirror.files[f"{NATIVE}/{name}"] = archive
    record["sha256"] = hashlib.sha256(archive).hexdigest()
    with pytest.raises(ConflictError):
        workshop.build(overlapping_plan)


def test_a_locked_overlap_warns_and_permits_updates(
    mirror, workshop, overlapping_plan, warnings, monkeypatch
):
    with monkeypatch.context() as patch:  # Earlier versions locked without the check.
        patch.setattr("builder.steps.conda_dependencies.refuse_new_overlaps", lambda *_: None)
        workshop.build(overlapping_plan)
    warnings.clear()
    workshop.build(overlapping_plan)
    assert any("rival 1.0" in text and "tool 1.0" in text for text in warnings)
    mirror.add("tool", "1.1")
    pin_plan(workshop, overlapping_plan)
    assert read_lock(overlapping_plan / "conda.lock")[0].versions["tool"] == "1.1"


@pytest.mark.parametrize("path", ["bin/.pixbuf-post-link.sh", "lib/base.bin"])
def test_link_scripts_and_overlapping_data_only_warn(mirror, workshop, warnings, path):
    mirror.add("pixbuf", "1.0", files={path: "exit 1"})
    workshop.build(workshop.plan(render_plan(["conda:tool", "conda:pixbuf"])))
    assert sum("pixbuf" in text for text in warnings) == 1


@pytest.mark.parametrize(
    ("deps", "is_shadowed"),
    [
        (["conda:perl/5.30"], True),
        (["conda:perl/5.32", "conda:tool/1"], True),
        (["conda:tool/2"], True),
        (["conda:perl/5.30", "conda:tool/1", "conda:base"], False),
        (["conda:base"], False),
    ],
)
def test_a_shadowed_environment_names_both_plans(mirror, workshop, warnings, deps, is_shadowed):
    for name, version in (("perl", "5.30"), ("perl", "5.32"), ("tool", "2.0")):
        mirror.add(name, version)
    stats = render_plan(["conda:perl/5.30", "conda:tool/1"], name="stats")
    workshop.install(workshop.build(workshop.plan(stats, name="stats")))
    workshop.build(workshop.plan(render_plan(["acme/stats", *deps])))
    assert any("acme/stats" in text and "acme/app" in text for text in warnings) == is_shadowed


def test_an_update_of_all_plans_introduces_no_overlap(mirror, workshop):
    plan = workshop.plan(render_plan(["conda:tool"]))
    pin_plan(workshop, plan)
    before = read_lock(plan / "conda.lock")
    mirror.add("base", "1.0.1", files={"bin/tool": "other"})
    context = FetchContext(plan_dir=plan, cache=workshop.root.sources, environ=mirror.environ)
    (status,) = update_plans(plan, context, should_write=True)
    assert (status.exit_code, read_lock(plan / "conda.lock")) == (6, before)


def test_every_build_names_the_omissions(mirror, workshop, warnings):
    program = Path("/bin/true").read_bytes().replace(b"libc.so.6", b"libX.so.6")
    script = "export KEPT=$CONDA_PREFIX/bin\nexport LOST=$(id)\nexport OWN=$(id)\n"
    files = {"bin/gl": program, "bin/.mesa-post-link.sh": "", "etc/conda/activate.d/gl.sh": script}
    mirror.add("mesa", "1", files=files)
    plan = workshop.plan(render_plan(["conda:mesa"]) + '\n[environment.set]\nOWN = "1"\n')
    for has_cache in (True, True, False):
        if not has_cache:  # A machine that takes the environment from a depot has no downloads.
            shutil.rmtree(workshop.root.sources)
        warnings.clear()
        workshop.build(plan)
        words = ("libX.so.6", "mesa", "LOST", "KEPT", "OWN")
        assert [word for word in words if word in str(warnings)] == ["libX.so.6", "mesa", "LOST"]


def test_activation_reaches_dependants_but_leaves_the_environment_unchanged(mirror, workshop):
    script = "export MODE=a\nexport OWN=a\nexport PATH=$CONDA_PREFIX/lib/sdk:$PATH\n"
    mirror.add("sdk", "1", files={"lib/sdk/run": "", "etc/conda/activate.d/sdk.sh": script})
    text = render_plan(["conda:sdk"], name="inner") + '\n[environment.set]\nOWN = "b"\n'
    inner = workshop.install(workshop.build(workshop.plan(text)))
    environment = InstalledTree(workshop.root).get(inner.metadata.deps[0])
    assert not environment.metadata.runtime_environment
    for deps in (["acme/inner"], ["acme/inner", "conda:sdk"]):
        outer = workshop.install(workshop.build(workshop.plan(render_plan(deps))))
        assert outer.metadata.runtime_environment == {"MODE": "a", "OWN": "b"}
        assert f"{environment.path}/lib/sdk" in outer.metadata.runtime_path


def test_python_ignores_the_modules_in_a_home_directory(mirror, workshop):
    mirror.add("python", "3.13.1")
    mirror.add("pip", "25")
    built = workshop.build(workshop.plan(render_plan(["conda:python"])))
    assert workshop.install(built).metadata.runtime_environment["PYTHONNOUSERSITE"] == "1"


def test_python_keeps_a_user_directory_that_the_plan_chose(mirror, workshop):
    mirror.add("python", "3.13.1")
    mirror.add("pip", "25")
    text = render_plan(["conda:python"]) + '\n[environment.set]\nPYTHONUSERBASE = "$prefix"\n'
    package = workshop.install(workshop.build(workshop.plan(text)))
    assert "PYTHONNOUSERSITE" not in package.metadata.runtime_environment


@pytest.mark.parametrize(
    ("programs", "count"), [(["orterun"], 1), (["orterun", "ssh"], 0), (["conda"], 1)]
)
def test_known_undeclared_needs_are_named(mirror, workshop, warnings, programs, count):
    mirror.add("suite", "1", files={f"bin/{name}": "" for name in programs})
    workshop.build(workshop.plan(render_plan(["conda:suite"])))
    assert len(warnings) == count


def test_scripts_that_need_an_interpreter_of_the_host_are_named(mirror, workshop, warnings):
    lines = {"one": "/usr/bin/perl -w", "two": "/bin/sh", "six": "/usr/bin/env perl", "perl": ""}
    mirror.add("suite", "1", files={f"bin/{name}": f"#!{line}\n" for name, line in lines.items()})
    workshop.build(workshop.plan(render_plan(["conda:suite"])))
    assert [name for name in ("one", "two", "six") if f"bin/{name}" in str(warnings)] == ["one"]
