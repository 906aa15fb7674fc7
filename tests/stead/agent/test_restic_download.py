"""A host that Stead sets up without the bundle gets a restic that its supervisor finds."""

from unittest.mock import Mock

import pytest

from hart.root import Root
from stead.agent.restic_download import provide_restic
from stead.bundle import tools
from steadlib.errors import UnavailableError
from supervisor.backups.restic_program import find_restic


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


def test_a_failed_download_warns_and_is_repeated(root, monkeypatch, capsys):
    failure = UnavailableError("conda-forge", "is unreachable")
    monkeypatch.setattr(tools, "provide_tool", Mock(side_effect=failure))
    provide_restic(root)
    assert "backups will fail" in capsys.readouterr().err
    monkeypatch.setattr(tools, "provide_tool", unpack_tool)
    provide_restic(root)
    assert find_restic(root).read_text() == "downloaded"


def test_a_brief_failure_costs_only_another_attempt(root, monkeypatch):
    failures = [UnavailableError("conda-forge", "is unreachable")]

    def download(*arguments):
        if failures:
            raise failures.pop()
        return unpack_tool(*arguments)

    monkeypatch.setattr(tools, "provide_tool", download)
    monkeypatch.setattr("stead.agent.restic_download.RETRY_DELAY_S", 0)
    provide_restic(root, attempts=2)
    assert find_restic(root).read_text() == "downloaded"


def test_an_old_restic_of_the_host_does_not_count(root, monkeypatch):
    (program := root.path / "restic").write_text("#!/bin/sh\necho restic 0.14.0\n")
    program.chmod(0o755)
    monkeypatch.setattr(tools, "provide_tool", unpack_tool)
    provide_restic(root)
    assert find_restic(root, oldest=(0, 17)).read_text() == "downloaded"
