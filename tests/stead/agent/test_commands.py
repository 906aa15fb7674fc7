"""Tests of build cleanup and file transfer in the agent, the process that runs on a build host."""

from contextlib import closing
from pathlib import Path

import pytest

from hart.archive.tar_sink import open_tar_sink
from stead.agent.old_builds import delete_old_builds
from stead.hosts.connection import Agent
from stead.hosts.operations import Pack, TidyBuilds, Unpack
from stead.hosts.plan_files import stream_archive
from steadlib.errors import FormatError


def test_cleanup_keeps_latest_build_even_if_others_have_later_timestamps(tmp_path: Path) -> None:
    """The five newest builds are kept, and so is the one that was just built, dated 2026."""
    (artifacts := tmp_path / "root/cache/artifacts").mkdir(parents=True)
    for year in (2020, 2026, *range(2030, 2035)):
        (artifacts / f"shop-shop-1-{year}0101000000-x86_64-linux.hart").touch()
    delete_old_builds(TidyBuilds(str(tmp_path), "shop/shop/1/20260101000000"))
    assert sorted(int(path.name.split("-")[3][:4]) for path in artifacts.iterdir()) == [
        2026,
        *range(2030, 2035),
    ]


@pytest.mark.slow
def test_upload_and_download_work_after_rejected_upload(tmp_path: Path) -> None:
    name, content = "ü" * 100, bytes(range(256)) * 20_000
    (tmp_path / name).write_bytes(content)
    (copy := tmp_path / "copy").mkdir()
    remote = str(tmp_path / "remote")
    with closing(Agent(None, as_root=False)) as agent:
        with pytest.raises(FormatError):
            # The raw content is not a tar archive.
            agent.call(Unpack(remote), source=[content])
        agent.call(Unpack(remote), source=stream_archive(tmp_path, [name]))
        # `thing` names the transfer in error messages.
        with open_tar_sink(copy, thing="download") as sink:
            agent.call(Pack(remote, [name]), sink=sink)
        with open_tar_sink(copy, thing="empty download") as sink:
            agent.call(Pack(remote, ["missing"]), sink=sink)
    assert (copy / name).read_bytes() == content
