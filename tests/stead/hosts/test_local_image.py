"""Tests for what the user's machine gives to its image builder, and when it reuses an image."""

import os
import subprocess
from contextlib import closing
from pathlib import Path
from unittest.mock import MagicMock

import pytest

from builder.conda.lock import read_lock
from builder.image import obtain
from hart.target import host_target
from stead.hosts.build import Builder
from stead.hosts.build_source import BuildSource
from stead.hosts.connection import Agent
from stead.hosts.local_image import LocalImage
from stead.hosts.operations import ProbeBuilder
from stead.hosts.replies import BuilderFacts
from steadlib.cli.console import collect_warnings
from tests.support.builder.conda_mirror import Mirror
from tests.support.packages.oci_archive import file, make_layer, write_image

PLAN = '[package]\nname = "shop"\nversion = "1"\n[image]\ndockerfile = "Dockerfile"\n'
DOCKER = """#!/bin/sh
[ "$1" != save ] || cp "${0%/*}/image.tar" .
[ "$2" != build ] || find "${0%/*}/shop" >"${0%/*}/listing"
"""


@pytest.fixture(params=[".", "elsewhere"])
def application(request, tmp_path, monkeypatch) -> Path:
    files = {"habitat/plan.toml": PLAN, "Dockerfile": "FROM scratch\n", "web/static/page": "one"}
    for name, text in files.items():
        (path := tmp_path / "shop" / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    write_image(tmp_path / "image.tar", [make_layer(file("page"))])
    (tmp_path / "docker").write_text(DOCKER)
    (tmp_path / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    (home := tmp_path / request.param).mkdir(exist_ok=True)
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("STEAD_IMAGE_BUILDER", "docker")
    return tmp_path / "shop"


def connect(application: Path, remote_engine: str = "") -> LocalImage:
    facts = BuilderFacts(target=str(host_target()), engine=remote_engine)
    agent = MagicMock(call=lambda request, **_: facts if request == ProbeBuilder() else [])
    source = BuildSource(origin="shop", name="shop", directory=application, user_name="ann")
    return LocalImage(source, agent, "")


def test_a_directory_mode_is_an_input_but_a_timestamp_is_not(application) -> None:
    key = connect(application).send({})
    os.utime(application / "web/static/page", (1, 1))
    assert connect(application).send({}) == key
    (application / "web").chmod(0o710)
    assert connect(application).send({}) != key


@pytest.mark.parametrize(
    ("edit", "undo"),
    [
        ("printf two >web/static/page", "printf one >web/static/page"),
        ("touch web/new", "rm web/new"),
        ("chmod +t web", "chmod -t web"),
    ],
)
def test_an_image_with_an_undone_edit_is_not_reused(application, monkeypatch, edit, undo) -> None:
    key, copy_context = connect(application).send({}), obtain._copy_context

    def copy_edited_context(*arguments) -> None:
        subprocess.run(["sh", "-c", edit], cwd=application, check=True)
        copy_context(*arguments)
        subprocess.run(["sh", "-c", undo], cwd=application, check=True)

    monkeypatch.setattr(obtain, "_copy_context", copy_edited_context)
    assert connect(application).send({}) != key


def test_a_build_with_secrets_writes_nothing_into_the_application(application) -> None:
    """A service such as iCloud may synchronize that directory."""
    (application / "habitat/plan.toml").write_text(PLAN + 'secrets = { a = "~/login" }')
    connect(application).send({"~/login": b"hidden"})
    during_build = (application.parent / "listing").read_text().splitlines()
    assert set(map(Path, during_build)) == {application, *application.rglob("*")}


@pytest.mark.parametrize(
    ("setting", "ignored", "is_reported"),
    [
        ("", "", True),
        ("", ".env\n*.env", True),  # Unlike in Git, patterns start at the top.
        ("", "*\n!web", True),
        ("", "**/.env*", False),
        ("", "/web/", False),
        ('include = ["web/.env"]', "", False),
        ('secrets = { a = "web/.env" }', "", False),
        ('context = "web/static"', "", False),
    ],
)
def test_tracked_credentials_are_reported(application, setting, ignored, is_reported) -> None:
    (application / "habitat/plan.toml").write_text(PLAN + setting)
    (application / "web/.env").write_text("DEBUG=1")
    (application / ".dockerignore").write_text(ignored)
    subprocess.run(["sh", "-c", "git init -q && git add ."], cwd=application, check=True)
    with collect_warnings() as warnings:
        connect(application).send({"web/.env": b"DEBUG=1"})
    assert any("web/.env" in warning for warning in warnings) == is_reported


@pytest.mark.parametrize(("remote_engine", "outcome"), [("", False), ("docker", None)])
def test_disabling_the_engine_affects_only_this_machine(
    application, monkeypatch, remote_engine, outcome
) -> None:
    monkeypatch.setenv("STEAD_IMAGE_BUILDER", "none")
    assert connect(application, remote_engine).write_plan("", has_plan=False) is outcome


@pytest.mark.slow
@pytest.mark.parametrize("application", ["."], indirect=True)
@pytest.mark.parametrize("connected", ["laptop", "builder"])
def test_one_machine_with_a_route_to_conda_forge_is_enough(
    application, monkeypatch, tmp_path, connected
) -> None:
    (application / "habitat/plan.toml").write_text(PLAN + '[service]\nrun = "exec run-image /page"')
    with Mirror() as laptop, Mirror() as builder:
        mirror = laptop if connected == "laptop" else builder
        mirror.add("runc", "1.4.0")
        mirror.add("passt", "1")
        monkeypatch.setenv("CONDA_CHANNEL_ALIAS", laptop.environ["CONDA_CHANNEL_ALIAS"])
        environ = builder.environ | {"XDG_STATE_HOME": str(tmp_path / "builder")}
        with closing(Agent(None, as_root=False, environ=environ)) as agent:
            agent.is_remote = True
            source = BuildSource(origin="shop", name="shop", directory=application, user_name="ann")
            assert Builder(agent, source).build_application().startswith("shop/shop/1/")
        assert bool(builder.requests) == (connected == "builder")
    assert read_lock(application / "habitat/conda.lock")[0].versions["runc"] == "1.4.0"
