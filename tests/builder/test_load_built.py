"""Tests for `stead pkg build --load`, which builds a package and runs it as a service.

A `Workshop` builds and installs packages in a temporary Stead root directory.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

import stead
from hart.root import Root
from steadlib.errors import ConflictError
from tests.support.builder.workshop import Workshop
from tests.support.errors import raises_error
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import run_supervisor

PLAN = '[package]\nname = "tiny"\nversion = "{version}"\n[service]\nrun = "exec sleep {seconds}"\n'


@pytest.mark.slow
def test_each_build_replaces_the_running_release(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """With `--json`, stdout contains only the build report."""
    workshop = Workshop(tmp_path)
    root = Root(workshop.options.root.path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STEAD_ORIGIN", "acme")
    monkeypatch.setenv("STEAD_ROOT", str(root.path))
    monkeypatch.setenv("STEAD_KEYS", str(workshop.keys.path))
    with run_supervisor(root, "--own-user") as host:
        # The sleep duration only serves to make each build different.
        for seconds in (1000, 1001):
            plan_dir = workshop.plan(PLAN.format(version=2, seconds=seconds))
            assert stead.run(["pkg", "build", str(plan_dir), "--load", "--json"]) == 0
            built = json.loads(capsys.readouterr().out)
            assert host.service_status("tiny")["release"] == built["ident"]
        overlaps = f'{PLAN}listen = ["127.0.0.1:{free_port()}"]\noverlap = true\n'
        for seconds in (1002, 1003):  # The old instance keeps serving while the new one starts.
            assert (
                stead.run(
                    [
                        "pkg",
                        "build",
                        str(workshop.plan(overlaps.format(version=2, seconds=seconds))),
                        "--load",
                        "--json",
                    ]
                )
                == 0
            )
            built = json.loads(capsys.readouterr().out)
        host.until(
            "the new release is running",
            lambda: host.service_status("tiny")["release"] == built["ident"],
        )
        # A lower version does not replace the running release.
        older = workshop.plan(PLAN.format(version=1, seconds=1))
        with pytest.raises(ConflictError, match="newer"):
            stead.run(["pkg", "build", str(older), "--load"])
        assert host.service_status("tiny")["release"] == built["ident"]
        # A service that is managed by rolling updates is not replaced either.
        host.load("acme/tiny", force=True, strategy="rolling")
        with pytest.raises(ConflictError, match="its update strategy is rolling"):
            stead.run(
                ["pkg", "build", str(workshop.plan(PLAN.format(version=2, seconds=1004))), "--load"]
            )


def test_load_cannot_be_combined_with_all(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STEAD_ROOT", str(tmp_path))
    with raises_error("usage", thing="--load"):
        stead.run(["pkg", "build", "--all", "--load"])


@pytest.mark.slow
def test_a_bundle_is_loaded_with_all_of_its_services(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    workshop = Workshop(tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STEAD_ORIGIN", "acme")
    monkeypatch.setenv("STEAD_ROOT", str(workshop.root.path))
    monkeypatch.setenv("STEAD_KEYS", str(workshop.keys.path))
    tiny = workshop.install(workshop.build(workshop.plan(PLAN.format(version=1, seconds=1000))))
    text = '[package]\nname = "shop"\nversion = "1"\n'
    with run_supervisor(workshop.root, "--own-user") as host:
        for name in ("one", "two"):
            text += f'[bundle.{name}]\nident = "acme/tiny"\n'
            assert stead.run(["pkg", "build", str(workshop.plan(text, name="shop")), "--load"]) == 0
            assert host.service_status(name)["release"] == str(tiny.ident)
