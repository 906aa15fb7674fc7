"""Tests of detecting a systemd unit that would start the old version after an upgrade."""

from hart.root import Root
from supervisor.cli.host.upgrade import is_unit_outdated
from supervisor.systemd.host_setup import SystemPaths
from supervisor.systemd.systemd_unit import render_unit


def test_a_unit_is_outdated_if_it_starts_another_version_on_this_root(tmp_path):
    root, system, program = Root(tmp_path / "root"), SystemPaths(tmp_path), tmp_path / "stead"
    assert not is_unit_outdated(root, "0.3.0", system)
    program.write_text("#!/bin/sh\necho stead 0.2.0\n")
    program.chmod(0o755)
    system.unit.parent.mkdir(parents=True)
    system.unit.write_text(
        render_unit(depot=False, program=str(program), root=str(root.path), url="")
    )
    assert is_unit_outdated(root, "0.3.0", system)
    assert not is_unit_outdated(root, "0.2.0", system)
    assert not is_unit_outdated(Root(tmp_path / "other"), "0.3.0", system)
