"""Tests for the holder process's minimal event loop, which watches file descriptors."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator

import pytest

from supervisor.holder.loop import Loop


@pytest.fixture
def pairs() -> Iterator[list[tuple[socket.socket, socket.socket]]]:
    socket_pairs = [socket.socketpair() for _ in range(2)]
    yield socket_pairs
    for pair in socket_pairs:
        for end in pair:
            end.close()


def test_callback_fires_until_the_descriptor_is_read(
    pairs: list[tuple[socket.socket, socket.socket]],
) -> None:
    """The loop is level-triggered, so a callback may stop reading early."""
    loop, called = Loop(), []
    (reader, writer), _ = pairs
    loop.watch(reader.fileno(), lambda: called.append(1))
    writer.send(b"x")
    loop.wait(timeout_s=0)
    loop.wait(timeout_s=0)
    reader.recv(1)
    loop.wait(timeout_s=0)
    assert called == [1, 1]


def test_reused_descriptor_number_gets_no_stale_event(
    pairs: list[tuple[socket.socket, socket.socket]],
) -> None:
    """Otherwise, a new pidfd could get a closed pipe's event, and a running service would seem
    dead.
    """
    loop, stale_calls = Loop(), []
    fresh_reader, fresh_writer = os.pipe()
    ends = [reader for reader, _ in pairs]

    def replace_the_other(other: socket.socket) -> None:
        for end in ends:
            loop.unwatch(end.fileno())
        # Close the other socket and reuse its descriptor number for an idle pipe.
        os.dup2(fresh_reader, other.fileno())
        loop.watch(other.fileno(), lambda: stale_calls.append(1))

    loop.watch(ends[0].fileno(), lambda: replace_the_other(ends[1]))
    loop.watch(ends[1].fileno(), lambda: replace_the_other(ends[0]))
    for _, writer in pairs:
        writer.send(b"x")
    loop.wait(timeout_s=0)
    loop.wait(timeout_s=0)
    assert stale_calls == []
    os.close(fresh_reader)
    os.close(fresh_writer)


def test_paused_descriptor_is_ignored_until_the_pause_expires(
    pairs: list[tuple[socket.socket, socket.socket]],
) -> None:
    """Other descriptors are still served, and wait() returns as soon as the pause expires."""
    loop, called = Loop(), []
    (reader, writer), (other, other_writer) = pairs
    loop.watch(reader.fileno(), lambda: called.append("paused"))
    loop.watch(other.fileno(), lambda: called.append("other"))
    writer.send(b"x")
    loop.pause(reader.fileno(), seconds=1000)
    loop.wait(timeout_s=0)
    assert called == []
    other_writer.send(b"x")
    loop.wait(timeout_s=None)
    assert called == ["other"]
    other.recv(1)
    # A short pause replaces the long one and then expires.
    loop.pause(reader.fileno(), seconds=0.01)
    loop.wait(timeout_s=None)
    while called == ["other"]:
        loop.wait(timeout_s=None)
    assert called == ["other", "paused"]
    loop.pause(reader.fileno(), seconds=1000)
    # Unwatching a paused descriptor, and pausing an unwatched one, are both harmless.
    loop.unwatch(reader.fileno())
    loop.pause(reader.fileno(), seconds=1000)
    loop.wait(timeout_s=0)
    assert called == ["other", "paused"]
