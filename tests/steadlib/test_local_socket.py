"""Tests for Unix sockets: long paths, peer credentials, and errors sent between processes.

An error's `next` is its suggested next step.
"""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from steadlib import local_socket
from steadlib.errors import ConflictError, NotFoundError, SteadError, StorageError
from steadlib.local_socket import (
    bind,
    decode_error,
    get_base_error_name,
    is_listening,
    is_trusted_peer,
    open_connection,
    short_address,
)


class CustomError(ConflictError):
    """An error class that the receiving process does not know."""


@pytest.mark.parametrize("depth", [0, 4], ids=["short", "longer than a socket's address"])
def test_bind_replaces_a_stale_file_with_a_private_socket(tmp_path: Path, depth: int) -> None:
    path = tmp_path.joinpath(*["deep" * 10] * depth, "one.sock")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("left by a server that was killed")
    before = len([*Path("/proc/self/fd").iterdir()])
    with bind(path) as server:
        assert path.stat().st_mode & 0o777 == 0o600
        assert not is_listening(path, timeout_s=5)
        server.listen()
        assert is_listening(path, timeout_s=5)
        with open_connection(path, timeout_s=5) as client:
            client.sendall(b"x")
            server.accept()[0].close()  # Discard the connection from is_listening().
            with server.accept()[0] as other:
                assert other.recv(9) == b"x"
    # No file descriptor has leaked.
    assert len([*Path("/proc/self/fd").iterdir()]) == before
    assert not is_listening(path, timeout_s=5)


def test_bind_under_a_regular_file_raises_storage_error(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(StorageError, match="not a directory"):
        bind(tmp_path / "file" / "one.sock")


def test_short_address_requires_an_existing_directory(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError), short_address(tmp_path / ("d" * 100) / "one.sock"):
        pass


def test_only_the_same_user_and_root_are_trusted_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    """The check uses the kernel's peer credentials, because file modes are not enough."""
    ours, theirs = socket.socketpair(socket.AF_UNIX)
    with ours, theirs:
        assert is_trusted_peer(ours)
        # The test may run as root, so redefine root's UID. The peer is still the same user.
        monkeypatch.setattr(local_socket, "_ROOT_UID", 54321)
        assert is_trusted_peer(ours)
        # Now the peer is neither root nor the same user.
        monkeypatch.setattr(local_socket.os, "geteuid", lambda: 12345)
        assert not is_trusted_peer(ours)


def test_an_error_arrives_as_its_nearest_known_class() -> None:
    assert get_base_error_name(CustomError("thing", "cause")) == "ConflictError"
    error = decode_error("NotFoundError", {"thing": "a", "cause": "b", "next": None})
    assert (type(error), str(error), error.next) == (NotFoundError, "a: b", "")
    # Anything that does not name an error class decodes to the base class.
    for unknown in ("annotations", "EXIT_BUG", "FutureError", None, 7):
        assert type(decode_error(unknown, {"thing": "a", "cause": "b"})) is SteadError
