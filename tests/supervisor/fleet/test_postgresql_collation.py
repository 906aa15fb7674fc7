"""A host names the collation library of a release that is installed or in the depot."""

import pytest

from hart.package import read_small_file
from hart.runtime.database_data import COLLATION_FILE, UNRECORDED_COLLATION
from tests.support.builder.workshop import Workshop
from tests.support.sim.fleet.fleet import simulated_fleet


@pytest.mark.simulation
@pytest.mark.parametrize(
    ("content", "collation"),
    [("libicui18n.so.78\n", "libicui18n.so.78"), ("\n", ""), (None, UNRECORDED_COLLATION)],
)
def test_a_host_reads_the_collation_of_a_release(tmp_path, content, collation):
    with simulated_fleet(tmp_path) as fleet:
        release = fleet.publish("t/web/1", {} if content is None else {COLLATION_FILE: content})
        fleet.add_hosts(1)
        [host] = fleet.hosts
        assert host.send_command("fleet collation", release=release) == collation
        fleet.load("t/web")
        fleet.wait(10)
        fleet.depot.files.clear()
        assert host.send_command("fleet collation", release=release) == collation


@pytest.mark.slow
def test_a_small_file_is_read_from_either_format(tmp_path):
    workshop = Workshop(tmp_path)
    steps = (
        """[steps]\ninstall = 'cd "$out"; echo icu >full; : >empty; mkdir a; echo x >a/absent'"""
    )
    built = workshop.build(workshop.plan(f'[package]\nname = "app"\nversion = "1"\n{steps}'))
    archives = list(workshop.options.results.rglob("acme-app-*.hart"))
    assert len(archives) == len(workshop.options.formats)
    for archive in archives:
        names = ("full", "empty", "absent")
        contents = [read_small_file(archive, built.ident, name) for name in names]
        assert contents == [b"icu\n", b"", None]
