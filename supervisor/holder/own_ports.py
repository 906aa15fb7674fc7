"""Let a service's new instance bind the ports on which the old instance is still serving.

This is for programs that open their own listening sockets. A seccomp filter suspends the program's
bind() call and notifies the holder. The holder sets SO_REUSEPORT on the socket and then lets the
call continue unchanged.

- A port is shared only between instances of the same service. Binding a port that another program
  uses still fails.
- The interception is transparent. The address, errors and privileges are those of the program's own
  call.
- Only bind() calls with an IPv4 or IPv6 address are suspended. Other calls are not slowed down.
- If the kernel or the user's privileges do not allow the filter, the program starts without it, and
  the old instance must be stopped first.
- While no holder is running, a standby process handles the calls (see `standby.py`). If both have
  died, intercepted calls fail with "Function not implemented" until the service is restarted.
  Existing sockets keep working.

`run/reuseport_filter.py` decides which instance receives a connection. See also seccomp(2),
seccomp_unotify(2), pidfd_getfd(2) and socket(7).
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import mmap
import os
import select
import socket
import struct
from collections.abc import Collection, Iterable
from contextlib import suppress

from steadlib.linux import procfs
from steadlib.linux.system_calls import memfd_create
from supervisor.holder import sock_diag
from supervisor.holder.kept_sockets import KeptSocket, close_sockets, duplicate_process_fd
from supervisor.holder.processtree import iter_instance_pids

SECCOMP_SET_MODE_FILTER = 1
# The SECCOMP_FILTER_FLAG_* flags.
NEW_LISTENER = 1 << 3
WAIT_KILLABLE = 1 << 5  # This flag requires Linux 5.19.
# Without this flag, Linux before 5.16 turns on the Speculative Store Bypass mitigation for a
# process with a filter, which can halve the speed of an interpreter.
SPEC_ALLOW = 1 << 2
# The ioctl(2) requests SECCOMP_IOCTL_NOTIF_RECV, _SEND and _ID_VALID.
NOTIF_RECV, NOTIF_SEND, NOTIF_ID_VALID = 0xC0502100, 0xC0182101, 0x40082102
# struct seccomp_notif: ID, thread ID, flags, system call number, architecture, instruction pointer
# and six arguments.
NOTIFICATION_STRUCT = struct.Struct("=QIIiIQ6Q")
RESPONSE_STRUCT = struct.Struct("=QqiI")  # struct seccomp_notif_resp: ID, value, error and flags.
CONTINUE = 1  # SECCOMP_USER_NOTIF_FLAG_CONTINUE
# The architecture's ID and its system call numbers, which are 0 on unsupported architectures.
AUDIT_ARCH, SYS_SECCOMP, SYS_BIND = {
    "x86_64": (0xC000003E, 317, 49),
    "aarch64": (0xC00000B7, 277, 200),
}.get(os.uname().machine, (0, 0, 0))
# The offsets of the system call number, the architecture and the third argument in struct
# seccomp_data.
SYSCALL_NUMBER_OFFSET, ARCH_OFFSET, ADDRESS_LENGTH_OFFSET = 0, 4, 16 + 2 * 8
LOAD_WORD, JUMP_EQUAL, RETURN = 0x20, 0x15, 0x06  # BPF opcodes.
ALLOW, USER_NOTIFY = 0x7FFF0000, 0x7FC00000  # The return values of a seccomp filter.
IPV4_LENGTH, IPV6_LENGTH = 16, 28  # The sizes of struct sockaddr_in and struct sockaddr_in6.
INSTRUCTION = struct.Struct("HBBI")  # struct sock_filter
PROGRAM = struct.Struct("HP")  # struct sock_fprog
# A BPF program that reports bind() calls with an IPv4 or IPv6 address and allows all other calls.
# Each instruction is (opcode, jump if true, jump if false, operand).
FILTER_INSTRUCTIONS = b"".join(
    INSTRUCTION.pack(*step)
    for step in (
        (LOAD_WORD, 0, 0, ARCH_OFFSET),
        (JUMP_EQUAL, 0, 5, AUDIT_ARCH),
        (LOAD_WORD, 0, 0, SYSCALL_NUMBER_OFFSET),
        (JUMP_EQUAL, 0, 3, SYS_BIND),
        (LOAD_WORD, 0, 0, ADDRESS_LENGTH_OFFSET),
        (JUMP_EQUAL, 2, 0, IPV4_LENGTH),
        (JUMP_EQUAL, 1, 0, IPV6_LENGTH),
        (RETURN, 0, 0, ALLOW),
        (RETURN, 0, 0, USER_NOTIFY),
    )
)


def install_bind_filter(libc: ctypes.CDLL) -> int:
    """Install the seccomp filter for bind() and return its notification descriptor.

    Call this in the child before exec, either as root or with no_new_privs set. The filter also
    applies to the process's descendants. Raise OSError on failure.
    """
    instructions = ctypes.create_string_buffer(FILTER_INSTRUCTIONS)
    program = ctypes.create_string_buffer(
        PROGRAM.pack(len(FILTER_INSTRUCTIONS) // INSTRUCTION.size, ctypes.addressof(instructions))
    )
    if AUDIT_ARCH:
        # Older kernels reject WAIT_KILLABLE, so the second attempt omits it.
        for flags in (NEW_LISTENER | WAIT_KILLABLE, NEW_LISTENER):
            listener_fd = libc.syscall(
                SYS_SECCOMP, SECCOMP_SET_MODE_FILTER, ctypes.c_ulong(flags | SPEC_ALLOW), program
            )
            if listener_fd >= 0:
                return int(listener_fd)
    error_number = ctypes.get_errno() or errno.ENOSYS
    raise OSError(error_number, os.strerror(error_number))


class SeccompFdChannel:
    """A socket pair over which a new process sends its seccomp descriptor to the holder."""

    def __init__(self) -> None:
        self._holder_end, self._child_end = socket.socketpair()
        self._holder_end.setblocking(False)  # socket.recv_fds() ignores its flags argument.

    def fileno(self) -> int:
        return self._child_end.fileno()

    def receive(self) -> int | None:
        """Return the descriptor, or None if the process could not install the filter.

        In that case, the process has reported the reason separately.
        """
        with suppress(BlockingIOError):
            _, fds, _, _ = socket.recv_fds(self._holder_end, 1, 1)
            for fd in fds:
                os.set_inheritable(fd, False)
                return fd
        return None

    def close(self) -> None:
        self._holder_end.close()
        self._child_end.close()


class SharedNotification:
    """The most recent seccomp notification, stored in memory shared with the standby process.

    The kernel delivers each notification only once. Because it writes directly to this memory, the
    standby can respond to the notification no matter when the holder is killed.
    """

    def __init__(self, fd: int) -> None:
        self.fd = fd
        self._memory = mmap.mmap(fd, mmap.PAGESIZE)

    @classmethod
    def new(cls) -> SharedNotification:
        fd = memfd_create("stead-call")
        os.ftruncate(fd, mmap.PAGESIZE)
        return cls(fd)

    @property
    def call_id(self) -> int:
        call_id, *_ = NOTIFICATION_STRUCT.unpack_from(self._memory)
        return int(call_id)

    def receive(self, seccomp_fd: int) -> tuple[int, ...]:
        """Receive a pending notification and return its fields.

        Raise OSError if the calling process has been killed in the meantime.
        """
        # The kernel requires a zeroed buffer.
        self._memory[: NOTIFICATION_STRUCT.size] = bytes(NOTIFICATION_STRUCT.size)
        # fcntl.ioctl() passes buffers larger than 1,024 bytes directly instead of copying them.
        fcntl.ioctl(seccomp_fd, NOTIF_RECV, self._memory)
        return NOTIFICATION_STRUCT.unpack_from(self._memory)

    def close(self) -> None:
        self._memory.close()
        os.close(self.fd)


class OwnPorts:
    """The handler for the intercepted bind() calls of one service process and its descendants.

    Instances with the same `service` value may share ports.
    """

    def __init__(self, seccomp_fd: int, service: str, pid: int, start_id: str) -> None:
        self._seccomp_fd = seccomp_fd
        self.service = service
        self.pid = pid
        self.start_id = start_id
        # The (IP address, port) pairs that this instance was allowed to share. The kernel does not
        # report a port as used between bind() and listen().
        self._shared_addresses: set[tuple[bytes, int]] = set()

    def fileno(self) -> int:
        return self._seccomp_fd

    @property
    def has_exited(self) -> bool:
        """Whether all processes that use the filter have exited."""
        return bool(self._poll_events() & select.POLLHUP)

    def handle_call(self, notification: SharedNotification, handlers: Collection[OwnPorts]) -> bool:
        """Handle one suspended bind() call. Return False if all processes have exited.

        `handlers` must include the handlers of all other instances and services.
        """
        # On older kernels, receiving blocks forever once all processes have exited.
        if not self._poll_events() & select.POLLIN:
            return not self.has_exited
        try:
            fields = notification.receive(self._seccomp_fd)
        except OSError:
            return True  # Only the calling process is known to have been killed.
        # The last three values are the arguments of bind().
        call_id, thread_id, _flags, _syscall, _arch, _ip, fd, pointer, length, *_ = fields
        # If the port cannot be shared, the call still continues and reports its own result.
        with suppress(OSError, ValueError):
            self._enable_port_sharing(call_id, thread_id, fd, (pointer, length), handlers)
        self.resume_call(call_id)
        return True

    def resume_call(self, call_id: int) -> None:
        """Let a suspended bind() call continue."""
        # This fails if the process has been killed or this filter has no such pending call.
        with suppress(OSError):
            fcntl.ioctl(self._seccomp_fd, NOTIF_SEND, RESPONSE_STRUCT.pack(call_id, 0, 0, CONTINUE))

    def close(self) -> None:
        os.close(self._seccomp_fd)

    def _poll_events(self) -> int:
        poll = select.poll()
        poll.register(self._seccomp_fd, select.POLLIN)
        return next((events for _, events in poll.poll(0)), 0)

    def _enable_port_sharing(
        self,
        call_id: int,
        thread_id: int,
        fd: int,
        address_range: tuple[int, int],
        handlers: Collection[OwnPorts],
    ) -> None:
        """Set SO_REUSEPORT if the port is free or is used by another instance of the service.

        `address_range` is the pointer and length of the sockaddr in the calling process's memory.
        """
        if not os.path.samefile(f"/proc/{thread_id}/ns/net", "/proc/self/ns/net"):  # noqa: PTH121
            return  # The port belongs to the network of an image.
        address = _read_process_memory(thread_id, *address_range)
        with _duplicate_socket(_get_thread_pid(thread_id), fd) as sock:
            # Confirm that the call is still pending, which proves that the data came from the right
            # thread.
            fcntl.ioctl(self._seccomp_fd, NOTIF_ID_VALID, struct.pack("=Q", call_id))
            # A sockaddr starts with the address family and the port, of two bytes each.
            family = int.from_bytes(address[:2], "little")
            port = int.from_bytes(address[2:4], "big")
            if port == 0 or sock.type != socket.SOCK_STREAM or sock.family != family:
                return
            ip_address = address[4:8] if family == socket.AF_INET else address[8:24]
            is_own = any(
                other.is_listening_on(port)
                for other in handlers
                if other is not self and other.service == self.service
            )
            is_reserved = any(
                other.has_shared(ip_address, port)
                for other in handlers
                if other.service != self.service
            )
            if is_own or (not is_reserved and _is_free(sock, address, port)):
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
                self._shared_addresses.add((ip_address, port))

    def has_shared(self, ip_address: bytes, port: int) -> bool:
        """Return whether this instance has bound the port on the same or the wildcard address."""
        return any(
            shared_ip == ip_address or not any(shared_ip) or not any(ip_address)
            for shared_ip, shared_port in self._shared_addresses
            if shared_port == port
        )

    def is_listening_on(self, port: int) -> bool:
        try:
            listeners = duplicate_listeners(iter_instance_pids(self.pid, self.start_id))
        except OSError:
            return False
        close_sockets(listeners)
        return any(listener.address.rpartition(":")[2] == str(port) for listener in listeners)


def duplicate_listeners(pids: Iterable[int]) -> list[KeptSocket]:
    """Return one duplicate of each socket on which the given processes listen.

    Close the duplicates promptly, because connections are queued on a socket for as long as it is
    open. Raise OSError if the ports cannot be shared with a new instance or access is denied.
    """
    tcp_listeners = {
        f"socket:[{entry.inode}]"
        for entry in sock_diag.iter_sockets(socket.IPPROTO_TCP, sock_diag.LISTENING)
    }
    udp_sockets = sock_diag.iter_sockets(socket.IPPROTO_UDP, sock_diag.UNCONNECTED)
    fixed_udp_sockets = {
        f"socket:[{entry.inode}]" for entry in udp_sockets if is_fixed_port(entry.port)
    }
    duplicates: dict[str, KeptSocket] = {}
    has_fixed_udp_port = False
    try:
        for pid in pids:
            # The process has exited or closed a socket in the meantime.
            with suppress(FileNotFoundError, ProcessLookupError):
                process_sockets = dict(procfs.iter_sockets(pid))
                if process_sockets.keys() & fixed_udp_sockets:
                    has_fixed_udp_port = True
                for link in process_sockets.keys() & (tcp_listeners - duplicates.keys()):
                    duplicate = _duplicate_socket(pid, process_sockets[link])
                    duplicates[link] = KeptSocket(
                        format_socket_address(duplicate), duplicate.detach()
                    )
    except OSError:
        close_sockets(duplicates.values())
        raise
    if has_fixed_udp_port:
        close_sockets(duplicates.values())
        raise OSError(errno.EADDRINUSE, "a UDP port cannot be shared between instances")
    return [*duplicates.values()]


def is_fixed_port(port: int) -> bool:
    """Return whether the port is outside the ephemeral range, and so was chosen by a program."""
    first, _, last = procfs.read_proc_file("/proc/sys/net/ipv4/ip_local_port_range").partition(
        b"\t"
    )
    # The fallback values are the kernel's defaults.
    return port > 0 and not int(first or 32768) <= port <= int(last or 60999)


def format_socket_address(sock: socket.socket) -> str:
    """Format a socket's address like `listen` in service.toml (see hart/runtime/listen.py)."""
    host, port = sock.getsockname()[:2]
    if sock.family == socket.AF_INET6 and (
        host != "::" or sock.getsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY)
    ):
        return f"[{host}]:{port}"
    is_wildcard = host in ("::", "0.0.0.0")  # noqa: S104  Nothing is bound here.
    return f"{port}" if is_wildcard else f"{host}:{port}"


def _is_free(template: socket.socket, address: bytes, port: int) -> bool:
    """Return True if the address can be bound, and raise OSError otherwise.

    `address` is a raw sockaddr_in or sockaddr_in6 structure.
    """
    with socket.socket(template.family, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if template.family == socket.AF_INET:
            probe.bind((socket.inet_ntoa(address[4:8]), port))
        else:
            probe.setsockopt(
                socket.IPPROTO_IPV6,
                socket.IPV6_V6ONLY,
                template.getsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY),
            )
            host = socket.inet_ntop(socket.AF_INET6, address[8:24])
            scope_id = int.from_bytes(address[24:28], "little")
            probe.bind((host, port, 0, scope_id))
    return True


def _read_process_memory(thread_id: int, address: int, length: int) -> bytes:
    memory = os.open(f"/proc/{thread_id}/mem", os.O_RDONLY | os.O_CLOEXEC)
    try:
        return os.pread(memory, min(length, IPV6_LENGTH), address)
    finally:
        os.close(memory)


def _get_thread_pid(thread_id: int) -> int:
    """Return the PID of a thread's process, or the thread ID if the thread has exited."""
    _, marker, rest = procfs.read_proc_file(f"/proc/{thread_id}/status").partition(b"\nTgid:")
    return int(rest.split(None, 1)[0]) if marker else thread_id


def _duplicate_socket(pid: int, fd: int) -> socket.socket:
    """Duplicate a socket of another process.

    Raise OSError if the descriptor is not a socket or permission is denied.
    """
    duplicate = duplicate_process_fd(pid, fd)
    try:
        return socket.socket(fileno=duplicate)
    except OSError:
        os.close(duplicate)
        raise
