"""Tests of installing the supervisor's systemd unit and user, with fake system commands.

`set_up_host` returns whether the unit changed. The fake `systemctl` reads unit properties from
files in `system.prefix`. Under SELinux, starting through `env` works whatever the program's label
is.
"""

import grp
import re
from pathlib import Path

import pytest

from steadlib.errors import ServiceError
from steadlib.linux.needrestart import NEEDRESTART_CONFIG
from supervisor.cli.host import sup
from supervisor.systemd.host_setup import SystemPaths, set_up_host
from supervisor.systemd.systemd_unit import (
    adapt_to_selinux,
    find_unit_program,
    find_unit_root,
    render_unit,
    replace_program,
)
from tests.support.supervisor.fake_system import make_system, read_commands

UNIT = render_unit(depot=False, program="/opt/a/stead", root="/hab", url="", options=["--no-mdns"])


@pytest.fixture
def system(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> SystemPaths:
    return make_system(tmp_path, monkeypatch)


def test_setup_is_idempotent(system: SystemPaths) -> None:
    assert set_up_host(UNIT, system)
    assert (system.unit.read_text(), system.needrestart.read_text()) == (UNIT, NEEDRESTART_CONFIG)
    assert read_commands(system)[0].startswith("useradd --system")
    assert not set_up_host(UNIT, system)
    assert read_commands(system).count("systemctl daemon-reload") == 1


@pytest.mark.parametrize(("groups", "option"), [({}, "--user-group"), ({"hab": 1}, "--gid=hab")])
def test_the_user_joins_an_existing_group(system, monkeypatch, groups, option) -> None:
    monkeypatch.setattr(grp, "getgrnam", groups.__getitem__)
    set_up_host(UNIT, system)
    assert option in read_commands(system)[0].split()


def test_under_selinux_the_depot_starts_through_env(system, monkeypatch, capsys) -> None:
    enforce_file = system.locate("/sys/fs/selinux/enforce")
    enforce_file.parent.mkdir(parents=True)
    enforce_file.write_text("1")
    monkeypatch.setattr(sup, "SYSTEM", system)
    monkeypatch.setattr(sup, "get_own_program", lambda: "/hab/bin/stead")
    sup.unit.callback(root="/hab", url=None, depot=True)
    assert "\nExecStart = /usr/bin/env /hab/bin/stead depot " in capsys.readouterr().out


def test_an_interrupted_setup_is_completed(system: SystemPaths) -> None:
    set_up_host(UNIT, system)
    system.needrestart.unlink()
    (system.prefix / "NeedDaemonReload").write_text("yes")
    assert not set_up_host(UNIT, system)
    assert system.needrestart.exists()
    assert read_commands(system).count("systemctl daemon-reload") == 2


def test_the_unit_of_a_debian_package_is_not_copied(system: SystemPaths) -> None:
    packaged = system.prefix / "packaged.service"
    packaged.write_text(UNIT)
    (system.prefix / "FragmentPath").write_text(str(packaged))
    assert not set_up_host(UNIT, system)
    assert not system.unit.exists()


def test_no_unit_is_written_if_the_user_cannot_be_created(system: SystemPaths) -> None:
    (system.prefix / "programs/useradd").write_text("#!/bin/sh\nexit 1\n")
    with pytest.raises(ServiceError):
        set_up_host(UNIT, system)
    assert not system.unit.exists()


@pytest.mark.parametrize("mode", ["0", "1"])
def test_under_selinux_the_unit_starts_through_env(system: SystemPaths, mode: str) -> None:
    """This includes permissive mode. An upgrade only changes the program's path."""
    set_up_host(UNIT, system)
    enforce_file = system.locate("/sys/fs/selinux/enforce")
    enforce_file.parent.mkdir(parents=True)
    enforce_file.write_text(mode)
    assert set_up_host(UNIT, system)
    assert not set_up_host(system.unit.read_text(), system)
    assert set_up_host(replace_program(system.unit.read_text(), "/hab/bin/stead"), system)
    # The first line starts the supervisor. The second is the one that older versions rewrite.
    assert re.findall(r"(?m)^ExecStart.*", system.unit.read_text()) == [
        "ExecStart = /usr/bin/env /hab/bin/stead sup run --no-mdns",
        "ExecStart=/hab/bin/stead",
    ]


def test_the_adaptation_to_selinux_can_be_undone() -> None:
    assert replace_program(adapt_to_selinux(UNIT), "/opt/a/stead") == UNIT


def test_an_older_agent_does_not_break_the_unit_for_selinux() -> None:
    """Older versions rewrite `ExecStart=` lines, but miss the real one, spelled `ExecStart = `."""
    rewritten = re.sub(r"(?m)^ExecStart=\S+", "ExecStart=/hab/bin/stead", adapt_to_selinux(UNIT))
    assert "/usr/bin/env /opt/a/stead sup run --no-mdns\n" in rewritten
    assert find_unit_program(rewritten) == "/opt/a/stead"


def test_a_handwritten_unit_keeps_its_prefix_and_its_root() -> None:
    unit = '[Service]\nEnvironment=STEAD_ROOT="/a"\nExecStart=-/opt/stead sup run --root /srv/s\n'
    assert "ExecStart = -/usr/bin/env /opt/stead sup run" in adapt_to_selinux(unit)
    assert replace_program(adapt_to_selinux(unit), "/opt/stead") == unit
    assert find_unit_root(unit) == "/srv/s"
    assert find_unit_root(unit.replace(" --root /srv/s", "")) == "/a"
