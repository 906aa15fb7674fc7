"""A host that Stead sets up without the bundle gets a restic that its supervisor finds."""

import runpy
import sys
from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from hart.root import Root
from stead.agent.restic_download import format_retry_command, provide_restic
from stead.apply.ring import Ring
from stead.bundle import tools
from stead.files.fleet_file import parse_fleet_file
from stead.targets.local.apply import prepare_backups
from steadlib.errors import UnavailableError
from supervisor.backups.restic_program import find_restic
from supervisor.fleet.core.data_reports import DataStatus


@pytest.fixture
def root(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(tools, "find_machine", lambda: "x86_64-linux")
    return Root(tmp_path)


def unpack_tool(tool, target, parent_dir, _):
    directory = parent_dir / f"{tool}-{target}"
    (directory / "bin").mkdir(parents=True)
    (directory / "bin" / tool).write_text("downloaded")
    return directory


def test_restic_is_downloaded_once(root, monkeypatch):
    monkeypatch.setattr(tools, "provide_tool", download := Mock(side_effect=unpack_tool))
    provide_restic(root)
    provide_restic(root)
    assert find_restic(root).read_text() == "downloaded"
    assert download.call_count == 1


def test_a_failed_download_is_repeated(root, monkeypatch, capsys):
    failure = UnavailableError("conda-forge", "is unreachable")
    monkeypatch.setattr(tools, "provide_tool", Mock(side_effect=failure))
    assert not provide_restic(root)
    assert "backups will fail" in capsys.readouterr().err
    monkeypatch.setattr(tools, "provide_tool", unpack_tool)
    assert provide_restic(root)
    assert find_restic(root).read_text() == "downloaded"


def test_the_repeated_program_fails_until_it_has_restic(root, monkeypatch):
    *_, module, path = format_retry_command(root)
    monkeypatch.setattr("sys.argv", [module, path])
    monkeypatch.delitem(sys.modules, module)
    codes = []
    for download in (Mock(side_effect=UnavailableError("conda-forge", "is down")), unpack_tool):
        monkeypatch.setattr(tools, "provide_tool", download)
        with pytest.raises(SystemExit) as exit_info:
            runpy.run_module(module, run_name="__main__")
        codes.append(exit_info.value.code)
    assert codes == [1, 0]


def test_an_old_restic_of_the_host_does_not_count(root, monkeypatch):
    (program := root.path / "restic").write_text("#!/bin/sh\necho restic 0.14.0\n")
    program.chmod(0o755)
    monkeypatch.setattr(tools, "provide_tool", unpack_tool)
    provide_restic(root)
    assert find_restic(root, oldest=(0, 17)).read_text() == "downloaded"


@pytest.mark.parametrize("is_rollback", [False, True])
@pytest.mark.parametrize(
    ("settings", "service", "has_data", "needs_restic"),
    [
        ({}, {}, False, False),
        ({}, {}, True, True),
        ({}, {"separate-data": True}, False, True),
        ({}, {"ident": "t/postgresql"}, False, True),
        ({"backup-to": "/var/backups"}, {}, False, True),
        ({"backup-at": "never"}, {}, True, False),
        ({}, {"disposable-data": True}, True, False),
    ],
)
def test_a_local_fleet_with_backups_needs_restic(
    root, monkeypatch, settings, service, has_data, needs_restic, is_rollback
):
    failure = UnavailableError("conda-forge", "is unreachable")
    monkeypatch.setattr(tools, "provide_tool", Mock(side_effect=failure))
    state = Mock(data=[DataStatus(service="db", has_data=has_data)])
    monkeypatch.setattr(Ring, "send", lambda *_: state)
    document = {
        "fleet": {"name": "shop"} | settings,
        "hosts": {"localhost": ["db"]},
        "service": {"db": {"ident": "t/db", "roles": ["db"]} | service},
    }
    fleet = parse_fleet_file(document, "fleet.toml")

    with pytest.raises(UnavailableError) if needs_restic and not is_rollback else nullcontext():
        prepare_backups(fleet, Mock(root=root), is_rollback=is_rollback)
