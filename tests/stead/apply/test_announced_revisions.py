"""A plan announces every revision, whatever its cause. The tests use a simulated fleet."""

import json

import pytest

from supervisor.fleet.core.document import read_document
from supervisor.fleet.core.owners import FLEET_FILE
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet_files import apply, fleet, plan
from tests.support.sim.fleet.locked_ring import lock, people

__all__ = ["fleet", "people"]  # Fixtures.

pytestmark = pytest.mark.simulation
FILE = 'hosts = { h1 = ["web"] }\nservice.web = { ident = "t/web", roles = ["web"] }\n'


def assert_announced_once(fleet, text, line):
    def read_revision():
        return read_document(fleet.hosts[0].internals.records, FLEET_FILE).revision

    before = read_revision()
    assert line in apply(fleet, text, "--yes").stdout
    published = read_revision()
    assert published > before
    assert json.loads(apply(fleet, text, "--json").stdout)["steps"] == []
    assert read_revision() == published


def test_turning_the_visits_off_is_a_change(fleet):
    apply(fleet, FILE, "--yes")
    text = FILE + "fleet.check-from-outside = false"
    assert list(plan(fleet, text)) == ["change fleet"]
    assert_announced_once(fleet, text, "check-from-outside")


def test_a_field_without_a_line_of_its_own_is_announced_but_is_no_difference(fleet):
    apply(fleet, FILE, "--yes")
    text = FILE + '[config."web.default"]'
    assert "record fleet" in apply(fleet, text, "--dry-run").stdout
    assert_announced_once(fleet, text, "record fleet")


def test_a_file_that_adopts_a_manual_change_is_announced(fleet):
    config = FILE + '[config."web.default"]\nword = '
    apply(fleet, config + '"old"', "--yes")
    run(fleet.hosts[0], "config", "apply", "web.default", "word=new")
    assert_announced_once(fleet, config + '"new"', "record web.default")


def test_the_permits_of_a_newly_locked_ring_are_announced(fleet, people):
    apply(fleet, FILE, "--yes")
    lock(fleet.hosts[0], people)
    assert_announced_once(fleet, FILE, "record permits")
