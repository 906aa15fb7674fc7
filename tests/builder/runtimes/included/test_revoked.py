"""A new package never depends on a release that hosts refuse because its key is revoked."""

from dataclasses import replace
from pathlib import Path

import pytest

from builder.runtimes.included import provide
from hart.installed.tree import InstalledTree
from hart.keys.cache import generate_signing_pair
from tests.support.builder.workshop import Workshop
from tests.support.errors import raises_error

PLAN = "[package]\nname = '{}'\nversion = '1'\ndeps = {}\n"


def replace_key(workshop: Workshop) -> None:
    """Revoke the signing key, add a new one, and advance the clock so that new releases are
    later.
    """
    workshop.keys.revoke(workshop.keys.latest_secret("acme").key)
    workshop.keys.store_pair(generate_signing_pair("acme", "20990101000000"))
    workshop.options = replace(workshop.options, release=None, now_s=4e9)


@pytest.mark.parametrize("is_installed", [True, False])
def test_an_included_package_is_rebuilt_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_installed: bool
) -> None:
    """Stead builds `included/NAME` dependencies itself, so it can sign a new release."""
    workshop = Workshop(tmp_path)
    plan = workshop.plan(PLAN.format("tool", []), name="included/tool")
    monkeypatch.setattr(provide, "PLANS", plan.parent)
    old = workshop.build(plan)
    if is_installed:
        workshop.install(old)
    replace_key(workshop)
    app = workshop.plan(PLAN.format("app", ["included/tool"]))
    (dependency,) = workshop.install(workshop.build(app)).metadata.deps
    tree = InstalledTree(workshop.root)
    assert tree.verify(tree.get(dependency), workshop.keys.public) == []
    assert workshop.build(app, if_changed=True).reused


def test_another_dependency_is_refused_even_if_it_is_indirect(tmp_path: Path) -> None:
    workshop = Workshop(tmp_path)
    old_key = workshop.keys.latest_secret("acme").key
    workshop.install(workshop.build(workshop.plan(PLAN.format("base", []), name="base")))
    workshop.keys.store_pair(generate_signing_pair("acme", "20990101000000"))
    workshop.install(workshop.build(workshop.plan(PLAN.format("lib", ["acme/base"]), name="lib")))
    workshop.keys.revoke(old_key)
    with raises_error("trust", thing="dependency acme/base/1/20260102030405"):
        workshop.build(workshop.plan(PLAN.format("app", ["acme/lib"])))
