"""Run a standby process that handles intercepted bind() calls while no holder is running.

The holder intercepts bind() so that two instances of a service can share a port (see
`own_ports.py`). The standby is a fork of the holder. The holder sends it a duplicate of each
seccomp descriptor. When their connection closes, the standby starts handling the calls. When the
next holder connects, the standby sends it all descriptors and becomes passive again.

- Only one process handles calls at a time. A second one would block in the kernel while trying to
  receive a notification that the first has already taken.
- Each state directory has one standby, which runs only while some service is being watched. The
  holder replaces a standby that exits.
- A bind() call never hangs forever. The service has no duplicate of the seccomp descriptor, so its
  calls fail once both the holder and the standby are gone. An unresponsive standby is killed.

Each packet on `<state>/standby.sock` is a JSON object with at most one descriptor. The standby
sends `{service, pid, start_id}` for each watched instance, followed by `{}`. The holder sends
`{taken: true}` with its `SharedNotification` memory, followed by its own instances. Future holders
must remain compatible with this format.
"""

from __future__ import annotations

import gc
import json
import os
import select
import signal
import socket
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final, NoReturn

from steadlib.linux import procfs
from steadlib.linux.system_calls import LIBC
from supervisor.holder.loop import Loop
from supervisor.holder.orphans import Orphans
from supervisor.holder.own_ports import OwnPorts, SharedNotification
from supervisor.holder.server import CREDENTIALS, listen, short_path
from supervisor.holder.spawn import close_all_but
from supervisor.holder.upgrade import HANDLED_SIGNALS

# The timeout for a response from the standby, during which the holder is blocked. A response
# normally takes milliseconds.
HOLDER_STANDBY_S: Final = 10.0
PROCESS_NAME = b"stead-standby"  # The name shown by `ps -e` and `top`.
PR_SET_NAME = 15
PACKET_MAX = 4096  # In bytes. A service name takes at most 200.


class BindWatcher:
    """The holder's bind() handlers for all watched instances, and its link to the standby."""

    def __init__(
        self, state_dir: str, loop: Loop, orphans: Orphans, log_message: Callable[[str], None]
    ) -> None:
        self._path = f"{state_dir}/standby.sock"
        self._loop = loop
        self._orphans = orphans
        self._log_message = log_message
        self._watched: dict[str, OwnPorts] = {}  # The handlers by start ID.
        self._notification = SharedNotification.new()
        self._standby: socket.socket | None = None
        self._standby_pid = 0

    def is_watching(self, start_id: str) -> bool:
        return start_id in self._watched

    def take_over(self) -> None:
        """Fetch the seccomp descriptors from a previous holder's standby, if one is running."""
        connection = _new_connection()
        try:
            with short_path(self._path) as path:
                connection.connect(path)
        except OSError:
            connection.close()
            return
        credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, CREDENTIALS.size)
        standby_pid, _, _ = CREDENTIALS.unpack(credentials)
        self._attach_standby(connection, standby_pid)
        try:
            self._handshake(connection)
        except (OSError, ValueError) as error:
            # Any other error means that the standby was already exiting.
            if isinstance(error, TimeoutError):
                consequence = (
                    "services with `overlap` cannot bind sockets until `stead svc restart NAME`"
                )
                self._log_message(
                    f"killing the standby process (pid {self._standby_pid}) because it is not "
                    f"responding: {consequence}"
                )
            self._replace_standby()
        if not self._watched:
            self._disconnect()

    def add(self, bind_handler: OwnPorts) -> None:
        """Watch a new instance and send its descriptor to the standby.

        Call this before the program runs, so that a holder crash at any later point is harmless.
        """
        self._watch(bind_handler)
        if self._standby is not None:
            with suppress(OSError):
                _send_handler(self._standby, bind_handler)
                return
        self._replace_standby()

    def _watch(self, bind_handler: OwnPorts) -> None:
        self._watched[bind_handler.start_id] = bind_handler
        self._loop.watch(bind_handler.fileno(), lambda: self._handle_call(bind_handler))

    def _handle_call(self, bind_handler: OwnPorts) -> None:
        """Handle a bind() call, or stop watching the instance if all its processes have exited."""
        if bind_handler.handle_call(self._notification, self._watched.values()):
            return
        self._loop.unwatch(bind_handler.fileno())
        self._watched.pop(bind_handler.start_id).close()
        if not self._watched:
            self._disconnect()

    def _replace_standby(self) -> None:
        """Kill the current standby and start a new one if it is needed.

        If the new standby fails to start, the next call to `add()` tries again.
        """
        self._kill_standby()
        if not self._watched:
            return
        try:
            connection = self._fork()
            self._handshake(connection)
            for bind_handler in self._watched.values():
                _send_handler(connection, bind_handler)
        except (OSError, ValueError) as error:
            self._kill_standby()
            self._log_message(
                f"cannot start the standby process: {error}; if the holder crashes or is upgraded, "
                "restart the services that use `overlap`"
            )

    def _fork(self) -> socket.socket:
        """Fork a standby and return the connection to it. Raise OSError on failure."""
        with listen(self._path, socket.SOCK_SEQPACKET) as listener, _new_connection() as connection:
            with short_path(self._path) as path:
                connection.connect(path)
            if (pid := os.fork()) == 0:
                _run_standby(listener)
            return self._attach_standby(connection.dup(), pid)

    def _attach_standby(self, connection: socket.socket, pid: int) -> socket.socket:
        self._standby, self._standby_pid = connection, pid
        # The standby must not be mistaken for a service's orphan.
        self._orphans.own_child_pids.add(pid)
        # The standby sends nothing after the handshake, so a readable socket means that it has
        # exited.
        self._loop.watch(connection.fileno(), self._replace_standby)
        return connection

    def _handshake(self, connection: socket.socket) -> None:
        """Perform the handshake, after which the standby stops handling calls.

        Raise OSError or ValueError on failure.
        """
        while True:
            message, fd = _receive(connection)
            if not message:  # An empty object ends the list of instances.
                break
            if (bind_handler := _parse_handler_message(message, fd)) is not None:
                self._watch(bind_handler)
        _send(connection, {"taken": True}, self._notification.fd)

    def _kill_standby(self) -> None:
        if self._standby is not None:
            procfs.send_signal(
                self._standby_pid,
                signal.SIGKILL,
                lambda process: (
                    procfs.read_proc_file(f"/proc/{process.pid}/comm").strip() == PROCESS_NAME
                ),
            )
            self._disconnect()

    def _disconnect(self) -> None:
        """Disconnect from the standby, which exits if it has no processes to watch."""
        if self._standby is None:
            return
        self._loop.unwatch(self._standby.fileno())
        self._standby.close()
        self._standby = None
        self._orphans.own_child_pids.discard(self._standby_pid)
        with suppress(ChildProcessError):  # If the standby exits later, it is reaped as an orphan.
            os.waitid(os.P_PID, self._standby_pid, os.WEXITED | os.WNOHANG)


# Code that runs in the standby process


def _run_standby(listener: socket.socket) -> NoReturn:
    """Run the standby in a forked child, without the holder's lock, sockets or terminal."""
    try:
        # Keep the holder's objects in shared pages, and prevent their finalizers from closing
        # descriptors.
        gc.freeze()
        signal.set_wakeup_fd(-1)
        for signum in HANDLED_SIGNALS:
            signal.signal(signum, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, [])
        os.setsid()
        devnull = os.open("/dev/null", os.O_RDWR)
        for fd in (0, 1, 2):
            os.dup2(devnull, fd)
        close_all_but(0, 1, 2, listener.fileno())
        os.chdir("/")
        LIBC.prctl(PR_SET_NAME, PROCESS_NAME, 0, 0, 0)
        # Calling listen() again makes SO_PEERCRED report the standby's PID to the next holder.
        listener.listen()
        _serve(listener)
    finally:
        os._exit(0)


def _serve(listener: socket.socket) -> None:
    """Serve until no holder is connected and all watched processes have exited."""
    watched: dict[str, OwnPorts] = {}
    notification = SharedNotification.new()
    while True:
        poll = select.poll()
        for fd in (listener.fileno(), *(handler.fileno() for handler in watched.values())):
            poll.register(fd, select.POLLIN)
        ready = dict(poll.poll())
        for bind_handler in [
            candidate for candidate in watched.values() if candidate.fileno() in ready
        ]:
            if not bind_handler.handle_call(notification, watched.values()):
                watched.pop(bind_handler.start_id).close()
        if listener.fileno() in ready:
            with suppress(OSError), listener.accept()[0] as holder:
                _serve_holder(holder, watched)
        if not watched:
            return


def _serve_holder(holder: socket.socket, watched: dict[str, OwnPorts]) -> None:
    """Send all descriptors to a holder, then receive new ones until it disconnects."""
    notification = None
    with suppress(OSError, ValueError):
        for handler in watched.values():
            _send_handler(holder, handler)
        _send(holder, {})
        while True:
            message, fd = _receive(holder)
            if message.get("taken") and fd is not None:
                notification = SharedNotification(fd)
            elif (bind_handler := _parse_handler_message(message, fd)) is not None:
                for exited in [candidate for candidate in watched.values() if candidate.has_exited]:
                    watched.pop(exited.start_id).close()
                watched[bind_handler.start_id] = bind_handler
    if notification is not None:
        # The holder may have died after receiving a call but before resuming it. The call's filter
        # is unknown, so try all of them.
        for handler in watched.values():
            handler.resume_call(notification.call_id)
        notification.close()


# Packet helpers


def _new_connection() -> socket.socket:
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    connection.settimeout(HOLDER_STANDBY_S)
    return connection


def _send(connection: socket.socket, message: Mapping[str, object], *fds: int) -> None:
    socket.send_fds(connection, [json.dumps(message).encode()], fds)


def _send_handler(connection: socket.socket, bind_handler: OwnPorts) -> None:
    _send(
        connection,
        {
            "service": bind_handler.service,
            "pid": bind_handler.pid,
            "start_id": bind_handler.start_id,
        },
        bind_handler.fileno(),
    )


def _receive(connection: socket.socket) -> tuple[dict[str, object], int | None]:
    """Receive a message and its descriptor. Raise OSError if the peer has disconnected."""
    data, fds, _, _ = socket.recv_fds(connection, PACKET_MAX, 1)
    if not data:
        raise ConnectionResetError("the peer process has exited")
    for fd in fds:
        os.set_inheritable(fd, False)
    return json.loads(data), next(iter(fds), None)


def _parse_handler_message(message: Mapping[str, object], fd: int | None) -> OwnPorts | None:
    """Build the bind() handler that a message describes.

    For an unknown message from a newer version, close the descriptor and return None.
    """
    match message:
        case {"service": str(service), "pid": int(pid), "start_id": str(start_id)} if (
            fd is not None
        ):
            return OwnPorts(fd, service, pid, start_id)
    if fd is not None:
        os.close(fd)
    return None
