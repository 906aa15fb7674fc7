"""The event loop of the holder.

The loop uses level-triggered epoll with one callback per file descriptor, and calls each callback
at most once per iteration. Callbacks may add and remove watches. A new watch takes effect in the
next iteration, because its descriptor may reuse the number of a closed one that still has a pending
event.

A descriptor that is ready too often can be paused. The loop has no other timers. Callers track
their own deadlines and pass a timeout to `wait()`.
"""

from __future__ import annotations

import select
import time
from collections.abc import Callable


class Loop:
    """A set of watched file descriptors and their callbacks."""

    def __init__(self) -> None:
        self._epoll = select.epoll()
        # Maps each descriptor to the iteration in which it was added and its callback.
        self._callbacks: dict[int, tuple[int, Callable[[], None]]] = {}
        # Maps each paused descriptor to the time at which it resumes.
        self._paused: dict[int, float] = {}
        self._iteration = 0
        # The monotonic time of the last poll. The events being dispatched occurred before it.
        self.polled_at = 0.0

    def watch(self, fd: int, callback: Callable[[], None], *, writing: bool = False) -> None:
        """Call `callback` when `fd` is readable or, if `writing` is true, also when it is writable.

        This replaces any existing watch on the descriptor.
        """
        events = select.EPOLLIN | (select.EPOLLOUT if writing else 0)
        if fd in self._callbacks:
            self._epoll.modify(fd, events)
        else:
            self._epoll.register(fd, events)
        self._callbacks[fd] = self._iteration, callback

    def unwatch(self, fd: int) -> None:
        if self._callbacks.pop(fd, None) is not None:
            self._epoll.unregister(fd)
            self._paused.pop(fd, None)

    def pause(self, fd: int, seconds: float) -> None:
        """Pause the callbacks for `fd`, even if it has data waiting.

        Use this only for descriptors that are not watched for writing.
        """
        if fd in self._callbacks:
            self._epoll.modify(fd, 0)
            self._paused[fd] = time.monotonic() + seconds

    def wait(self, timeout_s: float | None) -> None:
        """Run one iteration, blocking until an event occurs or the timeout expires."""
        if self._paused:
            timeout_s = self._resume_expired(time.monotonic(), timeout_s)
        events = self._epoll.poll(timeout_s)
        self.polled_at = time.monotonic()
        self._iteration += 1
        for fd, _ in events:
            added_in_iteration, callback = self._callbacks.get(fd, (self._iteration, None))
            if callback is not None and added_in_iteration < self._iteration:
                callback()

    def _resume_expired(self, now: float, timeout_s: float | None) -> float | None:
        """Resume descriptors whose pause has expired, and return the timeout for the next poll."""
        for fd in [fd for fd, resume_at in self._paused.items() if resume_at <= now]:
            del self._paused[fd]
            self._epoll.modify(fd, select.EPOLLIN)
        timeouts = [resume_at - now for resume_at in self._paused.values()]
        if timeout_s is not None:
            timeouts.append(timeout_s)
        return min(timeouts, default=None)
