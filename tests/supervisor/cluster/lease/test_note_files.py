"""The supervisor takes only a note that the service has written in the present term."""

import os

import pytest

from supervisor.cluster.lease.core.note import NOTE_MAX
from supervisor.cluster.lease.note_files import REQUEST_NAME, read_request


@pytest.mark.parametrize(
    ("content", "expected"),
    [(b"7\nnew\n", "new\n"), (b"6\nold\n", None), (b"7\n\xff", None), (b"7\n" * NOTE_MAX, None)],
    ids=["current", "earlier", "binary", "long"],
)
def test_a_request_is_checked(tmp_path, content, expected):
    (tmp_path / REQUEST_NAME).write_bytes(content)
    assert read_request(tmp_path, 7) == expected


def test_a_link_or_a_pipe_is_not_read(tmp_path):
    (tmp_path / "private").write_text("7\nsecret")
    (tmp_path / REQUEST_NAME).symlink_to("private")
    assert read_request(tmp_path, 7) is None
    (tmp_path / REQUEST_NAME).unlink()
    os.mkfifo(tmp_path / REQUEST_NAME)
    assert read_request(tmp_path, 7) is None
