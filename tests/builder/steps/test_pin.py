"""Tests for `stead plan pin`, which adds checksums and lock files to a plan.

A temporary directory serves as the Python package index.

An error's `next` is its suggested next step.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from builder.steps.pin import pin
from steadlib.errors import NotFoundError, PlanError
from tests.support.builder.conda_mirror import Mirror
from tests.support.builder.python_project import add_wheel, make_pip_environ
from tests.support.builder.workshop import Workshop

PLAN = """
    [package]
    name = "shop"
    version = "1"
    [[source]]
    pypi = "alpha==1.0"
    [[source]]
    pypi = "beta==1.0"   # the second
    [steps]
    install = 'cp *.py "$out/"'
    """


@pytest.mark.slow
def test_missing_checksums_are_reported_at_once_and_written_into_the_plan(tmp_path: Path) -> None:
    workshop, index = Workshop(tmp_path), tmp_path / "index"
    hashes = {
        f"pypi {name}==1.0": add_wheel(index, name).rpartition(":")[2] for name in ("alpha", "beta")
    }
    plan_dir = workshop.plan(PLAN)
    with pytest.raises(PlanError, match="2 sources have no sha256") as caught:
        workshop.build(plan_dir, environ=make_pip_environ(index))
    assert caught.value.data["sources"] == hashes
    assert caught.value.next.endswith(f"stead plan pin {plan_dir}")
    pinned = pin(
        plan_dir,
        cache=workshop.root.sources,
        environ=make_pip_environ(index),
        allow_private=False,
        say=[].append,
    )
    assert pinned.hashes == hashes
    assert '"beta==1.0"   # the second\nsha256 = "' in (plan_dir / "plan.toml").read_text()
    installed = workshop.install(workshop.build(plan_dir, environ=make_pip_environ(index))).path
    assert (installed / "alpha.py").is_file()


@pytest.mark.network
def test_an_application_without_a_lock_file_gets_one(tmp_path: Path) -> None:
    """The plan is updated to use the new lock file."""
    workshop = Workshop(tmp_path)
    text = PLAN.replace('pypi = "alpha==1.0"', 'lock = "uv.lock"').replace(
        'pypi = "beta==1.0"   # the second', 'folder = "."'
    )
    plan_dir = workshop.plan(text, requirements_dot_txt="six\n", main_dot_py="while True: pass\n")
    pinned = pin(
        plan_dir,
        cache=workshop.root.sources,
        environ=dict(os.environ),
        allow_private=False,
        say=[].append,
    )
    assert pinned.lock == plan_dir / "pylock.toml"
    assert 'lock = "pylock.toml"' in (plan_dir / "plan.toml").read_text()
    assert "sha256" in pinned.lock.read_text()


def test_pin_fails_in_an_empty_directory_and_keeps_an_existing_lock_file(tmp_path: Path) -> None:
    arguments = {
        "cache": tmp_path / "cache",
        "environ": {},
        "allow_private": False,
        "say": [].append,
    }
    (tmp_path / "shop").mkdir()
    with pytest.raises(NotFoundError, match="has no plan"):
        pin(tmp_path / "shop", **arguments)
    (tmp_path / "shop/uv.lock").write_text("version = 1\n")
    # `lock` is the newly created lock file, so None means that the existing one was kept.
    assert pin(tmp_path / "shop", **arguments).lock is None


@pytest.mark.slow
@pytest.mark.parametrize(("requested", "version"), [("3.12\n", "3.12.1"), ("", "3.13.1")])
def test_lock_file_is_created_with_the_packaged_python_version(
    tmp_path: Path, requested: str, version: str
) -> None:
    """The host has no Python on its PATH. Without a requested version, Stead uses 3.13."""
    # This fake Python writes its own version to the lock file.
    script = """#!/bin/sh
        case $* in
          *' lock '*) echo VERSION >pylock.toml;;
          *) echo '{"python_full_version": "VERSION"}';;
        esac"""
    (tmp_path / "shop").mkdir()
    files = {".python-version": requested, "requirements.txt": "flask\n", "app.py": "app.run()\n"}
    for name, text in files.items():
        (tmp_path / "shop" / name).write_text(text)
    with Mirror() as mirror:
        mirror.add("pip", "26", files={"bin/pip3": "#!/bin/sh"})
        for entry in ("3.12.1", "3.13.1", "3.14.1"):
            mirror.add("python", entry, files={"bin/python3": script.replace("VERSION", entry)})
        environ = mirror.environ | {"PATH": str(tmp_path)}
        pinned = pin(
            tmp_path / "shop",
            cache=tmp_path / "cache",
            environ=environ,
            allow_private=False,
            say=print,
        )
    assert pinned.lock.read_text().strip() == version
