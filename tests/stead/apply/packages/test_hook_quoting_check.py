"""An apply refuses a value that a hook of a plan.sh would alter, before it builds anything."""

import tomllib
from unittest.mock import MagicMock

import pytest

from builder.steps.assemble import write_files
from stead.apply.packages.releases import BuildOptions, ReleaseFinder
from stead.files.completed_fleet import FleetWithBackups
from stead.files.fleet_file import parse_fleet_file
from steadlib.errors import BuildError
from supervisor.fleet.core.declaration import Declaration

FLEET = """
[fleet]
name = "shop"
[hosts]
localhost = ["web"]
[secret.login]
keys = ["api.default:password"]
[service.api]
plan = "./api"
roles = ["web"]
"""
HOOK = b'#!/bin/sh\nexport TITLE={{cfg.title}}\nexec api --password "{{cfg.password}}"\n'


@pytest.mark.parametrize(
    ("default", "setting", "password", "accepted", "is_refused"),
    [
        ("Shop", "", "plain", (), False),
        ("Shop", "", "pa$word", (), True),
        ("Shop", "", "pa$word", ("plan-mistakes",), False),
        ("My shop", "", "plain", (), True),
        ("My shop", "Shop", "plain", (), False),
        ("Shop", "My shop", "plain", (), True),
    ],
)
def test_a_dry_run_refuses_an_altered_value(
    tmp_path, monkeypatch, *, default, setting, password, accepted, is_refused
):
    defaults = f'title = "{default}"'.encode()
    files = {"api/plan.sh": b"pkg_name=api\n", "api/default.toml": defaults, "api/hooks/run": HOOK}
    write_files(tmp_path, files)
    monkeypatch.setenv("STEAD_SECRET_LOGIN", password)
    text = FLEET + (f'[config."api.default"]\ntitle = "{setting}"' if setting else "")
    fleet = parse_fleet_file(tomllib.loads(text), str(tmp_path / "fleet.toml"))
    state, site = MagicMock(), MagicMock(depot_url="")
    state.fleet.declaration = Declaration()
    options = BuildOptions(accepted=accepted)
    finder = ReleaseFinder(
        FleetWithBackups.start_from(fleet),
        MagicMock(),
        state,
        site,
        {"api": {}},
        options,
        is_dry_run=True,
    )
    if is_refused:
        with pytest.raises(BuildError) as refusal:
            finder.run()
        assert password not in f"{refusal.value} {refusal.value.next}"
    else:
        assert list(finder.run().idents) == ["api"]
