"""Tests for `stead plan pin --all`, against a local conda channel."""

import json

import pytest

from builder.cli.plan_pin import plan_pin
from builder.conda.lock import read_lock
from tests.support.builder.conda_mirror import Mirror, render_plan

pytestmark = pytest.mark.slow


@pytest.fixture
def mirror(tmp_path, monkeypatch):
    (tmp_path / "plans").mkdir()
    monkeypatch.chdir(tmp_path / "plans")
    with Mirror() as mirror:
        for name, value in (mirror.environ | {"STEAD_ROOT": str(tmp_path / "root")}).items():
            monkeypatch.setenv(name, value)
        mirror.add("openssl", "3.5.0")
        mirror.add("tool", "1.0.0", depends=["openssl 3.*"])
        yield mirror


@pytest.fixture
def add_plan(mirror, tmp_path):
    def add(name, *deps):
        directory = tmp_path / "plans" / name
        directory.mkdir(parents=True)
        (directory / "plan.toml").write_text(render_plan(deps))
        plan_pin.main([name], standalone_mode=False)
        return directory

    return add


@pytest.fixture
def pin_all(capfd):
    def run(*options):
        capfd.readouterr()
        code = plan_pin.main(["--all", "--json", *options], standalone_mode=False)
        return code, [plan["status"] for plan in json.loads(capfd.readouterr().out)["plans"]]

    return run


def test_updates_are_reported_and_then_locked_within_the_series(mirror, add_plan, pin_all):
    plans = [add_plan(name, "conda:tool") for name in ("a/habitat", "b", "c")]
    (plans[1] / "plan.toml").rename(plans[1] / "plan.sh")
    (plans[2] / "plan.toml").unlink()
    mirror.add("tool", "2.0.0")
    assert pin_all("--check") == (0, ["current"] * 3)
    mirror.add("openssl", "3.5.1")
    before = [(plan / "conda.lock").read_bytes() for plan in plans]
    assert pin_all("--check") == (12, ["outdated"] * 3)
    assert [(plan / "conda.lock").read_bytes() for plan in plans] == before
    assert pin_all() == (0, ["updated"] * 3)
    assert read_lock(plans[0] / "conda.lock")[0].versions == {"openssl": "3.5.1", "tool": "1.0.0"}
    assert pin_all("--check") == (0, ["current"] * 3)


def test_an_exact_version_does_not_hide_a_fix(mirror, add_plan, pin_all):
    add_plan("a", "conda:openssl/3.5.0")
    assert pin_all("--check") == (0, ["current"])
    mirror.add("openssl", "3.5.1")
    assert pin_all() == (0, ["held"])
    assert pin_all("--check") == (12, ["held"])


def test_unchecked_plans_fail_the_command_but_do_not_stop_it(mirror, add_plan, pin_all):
    (add_plan("a", "conda:tool") / "conda.lock").unlink()
    (add_plan("b", "conda:tool") / "conda.lock").write_text("<<<<<<<")
    (add_plan("c", "conda:openssl") / "plan.toml").write_text(render_plan(["conda:tool"]))
    add_plan("d", "conda:tool")
    mirror.add("openssl", "3.5.1")
    assert pin_all() == (3, [*["unchecked"] * 3, "updated"])
    mirror.records.clear()
    assert pin_all("--check") == (7, ["unchecked"] * 4)


def test_a_plan_that_locks_nothing_is_not_current(add_plan, pin_all):
    add_plan("a")
    assert pin_all("--check") == (0, ["unchecked"])


def test_an_image_follows_its_tag_and_its_runtime_is_updated(
    mirror, add_plan, pin_all, monkeypatch
):
    old, new = (f"sha256:{digit * 64}" for digit in "12")
    monkeypatch.setattr("builder.image.registry._run_crane", lambda *_: new)
    mirror.add("runc", "1.4.0")
    mirror.add("passt", "1")
    file = add_plan("a", "conda:runc/1.4", "conda:passt") / "plan.toml"
    text = f'[package]\nname = "a"\nversion = "1"\n[image]\nreference = "example.com/a:1@{old}"\n'
    file.write_text(text)
    assert pin_all("--check") == (12, ["outdated"])
    assert pin_all() == (0, ["updated"])
    assert file.read_text() == text.replace(old, new)
    assert pin_all("--check") == (0, ["current"])
    file.write_text(text.replace(":1@", "@"))
    assert pin_all("--check") == (0, ["unchecked"])
    mirror.add("runc", "1.4.1")
    assert pin_all("--check") == (12, ["outdated"])


def test_neither_a_dependency_nor_a_minor_release_hides_a_fix(mirror, add_plan, pin_all):
    mirror.add("old", "1", depends=["openssl 3.5.0"])
    mirror.add("curl", "8.14.1")
    add_plan("a", "conda:old")
    add_plan("b", "conda:curl")
    mirror.add("openssl", "3.5.1")
    mirror.add("curl", "8.16.0")
    assert pin_all("--check") == (12, ["held", "outdated"])
