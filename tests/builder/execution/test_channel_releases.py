"""Tests that dependency resolution follows the depot's channel, whatever is already installed.

A depot is a package registry, and a channel is a named set of its releases, such as `stable`.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from builder.execution.builddir import claimed
from builder.execution.deps import resolve
from hart.ident import Ident
from hart.installed.tree import InstalledTree
from steadlib.errors import NotFoundError
from tests.support.builder.workshop import Workshop
from tests.support.depot.simulator import (
    TARGET,
    Simulator,
    create_trusted_keys,
    ident,
    make_package,
)

OLD, NEW = ident("acme/lib/1"), ident("acme/lib/2")


class Machine:
    """A build host that resolves acme/lib against a depot."""

    def __init__(self, directory: Path, depot: Simulator) -> None:
        self.depot = depot
        keys = create_trusted_keys(directory / "trusted", "acme")
        self.options = replace(Workshop(directory).options, keys=keys, depot_url=depot.url)
        self.files = {release: make_package(directory, str(release)) for release in (OLD, NEW)}
        self.notes: list[str] = []

    def install(self, release: Ident) -> None:
        InstalledTree(self.options.root).install(self.files[release], self.options.keys.public)

    def resolve(self, **changes: Any) -> Ident:
        options = replace(self.options, **changes)
        (release,) = resolve([OLD.family], [OLD.family], options, TARGET, self.notes.append).idents
        return release

    def has_reported(self, release: Ident) -> bool:
        return any(str(release) in note for note in self.notes)


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    with Simulator() as depot:
        yield Machine(tmp_path, depot)


def test_a_newer_release_in_the_channel_replaces_the_installed_one(machine: Machine) -> None:
    machine.install(OLD)
    machine.depot.add(machine.files[NEW])
    assert machine.resolve() == NEW


@pytest.mark.parametrize(("channel", "is_yanked"), [("stable", True), ("unstable", False)])
def test_a_withdrawn_release_is_not_used(machine: Machine, channel: str, is_yanked: bool) -> None:
    """The installed release was either yanked or is not in the stable channel."""
    machine.install(NEW)
    machine.depot.add(machine.files[NEW], channel)
    if is_yanked:
        machine.depot.yank(NEW)
    with pytest.raises(NotFoundError):
        machine.resolve()
    machine.depot.add(machine.files[OLD])
    assert machine.resolve() == OLD


def test_unpublished_release_is_used_and_reported(machine: Machine) -> None:
    machine.install(NEW)
    machine.depot.add(machine.files[OLD])
    assert machine.resolve() == NEW
    assert machine.has_reported(NEW)


def test_local_build_is_used_for_an_empty_channel_until_it_is_yanked(machine: Machine) -> None:
    # Claiming a build directory marks the release as built on this host.
    with claimed(machine.options.root, NEW):
        machine.install(NEW)
    stored = machine.depot.add(machine.files[NEW], "unstable")
    assert machine.resolve() == NEW
    assert machine.has_reported(NEW)
    machine.depot.yank(stored.ident)
    with pytest.raises(NotFoundError):
        machine.resolve()


def test_a_release_from_the_same_run_causes_no_request(machine: Machine) -> None:
    """`built` lists the releases that the same multi-plan build has already produced."""
    machine.install(OLD)
    machine.depot.add(machine.files[NEW])
    assert machine.resolve(built=(OLD,)) == OLD
    assert not machine.depot.requests


@pytest.mark.parametrize("has_depot", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_offline_build_uses_and_reports_the_installed_release(
    machine: Machine, has_depot: bool
) -> None:
    machine.install(OLD)
    # Obtain the URL of a depot that is no longer running.
    with Simulator() as stopped:
        url = stopped.url
    assert machine.resolve(depot_url=url if has_depot else None) == OLD
    assert machine.has_reported(OLD)
