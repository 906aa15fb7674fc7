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
