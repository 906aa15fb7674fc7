"""Steps can create Unix sockets in TMPDIR, however long the path of the build directory is.

A socket path is limited to 108 bytes, so a long TMPDIR is reached through a short symlink.
"""

import io
import sys
from pathlib import Path

from builder.execution import process, short_tmpdir

BIND = """
import os, socket, sys
socket.socket(socket.AF_UNIX).bind(os.environ["TMPDIR"] + "/" + sys.argv[1] * 50)
print(os.environ["TMPDIR"])
"""


def test_steps_without_a_sandbox_share_one_short_tmpdir(tmp_path):
    directory = tmp_path / ("long" * 30) / "tmp"
    directory.mkdir(parents=True)
    log = io.BytesIO()
    for letter in "ab":
        command = [sys.executable, "-S", "-c", BIND, letter]
        process.run(
            command, cwd=tmp_path, environ={"TMPDIR": str(directory)}, log=log, has_own_tmpdir=True
        )
    assert [path.is_socket() for path in directory.iterdir()] == [True, True]
    first, second = log.getvalue().decode().split()
    assert first == second
    assert Path(first).samefile(directory), "an rpath must still resolve after its step"


def test_a_directory_that_other_users_can_change_is_not_used(tmp_path, monkeypatch):
    monkeypatch.setattr(short_tmpdir, "LINKS_PARENT", tmp_path)
    environ = {"TMPDIR": "/long" * 30}
    # Make the directory that holds the symlinks world-writable.
    Path(short_tmpdir.shorten_tmpdir(environ)["TMPDIR"]).parents[1].chmod(0o777)
    assert short_tmpdir.shorten_tmpdir(environ) == environ


def test_links_to_deleted_directories_are_pruned(tmp_path, monkeypatch):
    """Neither directory exists, so the second call removes the first call's link."""
    monkeypatch.setattr(short_tmpdir, "LINKS_PARENT", tmp_path)
    for name in ("/first", "/second"):
        short_tmpdir.shorten_tmpdir({"TMPDIR": name * 30})
    (links,) = tmp_path.iterdir()
    assert [link.readlink().name for link in links.iterdir()] == ["second"]
