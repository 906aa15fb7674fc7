"""Tests for SpecDir, the directory of spec files that define which services a supervisor runs."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from hart.ident import Ident
from hart.toml import loads
from steadlib.errors import FormatError, LimitError
from steadlib.limits import SERVICES_MAX
from supervisor.model.spec.spec import DesiredState, ServiceSpec, Strategy
from supervisor.model.storage.spec_store import SpecDir

SPEC = ServiceSpec(ident=Ident("t", "web"))


def test_unknown_value_in_an_edited_spec_is_treated_as_a_typo(tmp_path: Path) -> None:
    """The previous spec stays in effect.

    On a first read, the value is assumed to come from a newer version, and the rest of the file is
    used.
    """
    specs = SpecDir(tmp_path / "specs")
    specs.write(SPEC)
    assert specs.read_changes().specs == {"web": SPEC}
    (tmp_path / "specs" / "web.spec").write_text('ident = "t/web"\nupdate_strategy = "at_once"\n')
    changes = specs.read_changes()
    assert (changes.specs, changes.ignored) == ({}, {"web"})
    assert "'at_once' is not one of none, at-once, rolling" in changes.errors["web"]
    with pytest.raises(FormatError, match="is not one of") as caught:
        specs.require("web")
    assert "stead svc unload web" in caught.value.next  # The suggested next step.
    # A new SpecDir accepts the value on its first read. The existing one must be told to.
    for spec_dir in (SpecDir(tmp_path / "specs"), specs):
        if spec_dir is specs:
            spec_dir.accept_unknown_values("web", SpecDir(tmp_path / "specs").require("web"))
        changes = spec_dir.read_changes()
        assert (changes.specs["web"].strategy, changes.ignored) == (Strategy.NONE, set())
        assert "does not support update_strategy = 'at_once'" in changes.errors["web"]


def test_unknown_value_is_preserved_until_it_is_overwritten(tmp_path: Path) -> None:
    specs, file = SpecDir(tmp_path), tmp_path / "web.spec"
    file.write_text('ident = "t/web"\nupdate_strategy = "blue-green"\ntopology = "quorum"\n')
    specs.write(replace(specs.require("web"), desired=DesiredState.DOWN))
    assert 'update_strategy = "blue-green"' in file.read_text()
    specs.write(replace(specs.require("web"), desired=DesiredState.UP, strategy=Strategy.AT_ONCE))
    assert 'update_strategy = "at-once"' in file.read_text()
    assert 'topology = "quorum"' in file.read_text()


def test_unreadable_spec_can_be_saved_only_as_stopped(tmp_path: Path) -> None:
    (tmp_path / "web.spec").write_text('ident = "t/web"\ndrain = "soon"\n')
    specs = SpecDir(tmp_path)
    with pytest.raises(FormatError, match="cannot read drain = 'soon'"):
        specs.write(specs.require("web"))
    specs.write(replace(specs.require("web"), desired=DesiredState.DOWN))
    assert not specs.require("web").should_run


@pytest.mark.slow
def test_service_limit_is_enforced_before_writing(tmp_path: Path) -> None:
    """A manually added spec never displaces a running service, even if its name sorts first."""
    specs = SpecDir(tmp_path / "specs")
    for number in range(SERVICES_MAX):
        specs.write(replace(SPEC, instance=f"s{number:03}"))
    with pytest.raises(
        LimitError, match=f"at most {SERVICES_MAX} services, and this host has {SERVICES_MAX}"
    ):
        specs.write(replace(SPEC, instance="aaa"))
    with pytest.raises(LimitError):
        specs.check_capacity(["s001", "zzz"])
    specs.write(replace(SPEC, instance="s255", desired=DesiredState.DOWN))
    # A record in running/ marks a service as started.
    (tmp_path / "running").mkdir()
    for number in range(SERVICES_MAX):
        (tmp_path / "running" / f"s{number:03}.toml").touch()
    (tmp_path / "specs" / "aaa.spec").write_text('ident = "t/web"\nname = "aaa"\n')
    for spec_dir in (specs, SpecDir(tmp_path / "specs")):
        changes = spec_dir.read_changes()
        assert (len(changes.specs), changes.errors.keys()) == (SERVICES_MAX, {"aaa"})
    # A service that an older version started beyond the limit keeps running.
    (tmp_path / "running" / "aaa.toml").touch()
    assert len(specs.read_changes().specs) == SERVICES_MAX + 1


def test_durations_are_written_and_migrated_to_habitat_format(tmp_path: Path) -> None:
    """The migration leaves invalid files unchanged."""
    specs = SpecDir(tmp_path)
    spec = replace(SPEC, health_check_interval_s=30.0, shutdown_timeout_s=8.5, other={"later": [1]})
    specs.write(spec)
    written = (tmp_path / "web.spec").read_text()
    assert "[health_check_interval]\nsecs = 30\nnanos = 0\n" in written
    assert "shutdown_timeout = 9\n" in written
    # render() writes durations as plain numbers, which need the migration.
    (tmp_path / "web.spec").write_text(spec.render())
    (tmp_path / "bad.spec").write_text('ident = "t/bad"\nhealth_check_interval = nan\n')
    (tmp_path / "worse.spec").write_text("health_check_interval = 3.0\n")
    specs.convert_durations()
    assert loads((tmp_path / "web.spec").read_text(), thing="it") == loads(written, thing="it")
    assert "= nan" in (tmp_path / "bad.spec").read_text()
    assert "= 3.0" in (tmp_path / "worse.spec").read_text()
    assert specs.require("web") == spec


def test_a_spec_that_is_too_large_to_read_is_not_written(tmp_path: Path) -> None:
    SpecDir(tmp_path).write(SPEC)
    with pytest.raises(LimitError):
        SpecDir(tmp_path).write(replace(SPEC, channel="x" * 70_000))
    assert SpecDir(tmp_path).read_changes().specs == {"web": SPEC}
