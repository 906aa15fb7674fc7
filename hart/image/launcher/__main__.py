"""Run a hook as the service's user, and then the command that the hook passes to `run-image`.

    python -m hart.image.launcher HOOK...

The holder sees this process as the service. It runs as root, and stays until the container exits.
Neither it nor the container depends on the supervisor or the holder.
"""

from __future__ import annotations

import hashlib
import json
import os
import signal
import socket
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from hart.image.launch import (
    LAUNCH_VARIABLE,
    LAUNCHER_FORMAT_VARIABLE,
    LAUNCHER_PID_VARIABLE,
    REQUEST_FD,
    Address,
    Launch,
    Request,
    parse_request,
)
from hart.image.launcher import mounts, network, relay, runtime_spec
from hart.image.launcher.processes import (
    CONTAINER,
    POLL_S,
    Processes,
    guard_processes,
    read_container_pid,
    stop_container,
)
from hart.image.namespaces import create_namespaces
from hart.image.store import MAIN_PROCESS, ImageStore, Layer, LayerRecord
from hart.image.volumes import identify_volume_list
from steadlib.errors import ServiceError, SteadError, with_next
from steadlib.linux import enter_view
from steadlib.linux.enter_view import VARIABLE_PREFIX
from steadlib.linux.procfs import START_ID_VARIABLE
from steadlib.linux.system_calls import memfd_create

EXIT_FAILED: Final = 125
PORTS_OPEN: Final = "ports-open"  # A marker in the runtime directory of a layer.
VARIABLES_FILE: Final = "variables.json"  # It is in the same directory, which only root can reach.
START_S: Final = 10.0  # The time after which a process without a port counts as started.
PORT_POLL_MAX_S: Final = 0.5
STARTUP_HOOKS: Final = ("init", "release")
FORWARDED_SIGNALS: Final = ("TERM", "INT", "HUP", "QUIT", "USR1", "USR2")


def run_hook(launch: Launch, argv: Sequence[str]) -> tuple[int, bytes]:
    """Run the hook in its private view, and return its exit code and what `run-image` wrote."""
    with open(memfd_create("request"), "rb") as output:
        pid = os.fork()
        if pid == 0:
            os.dup2(output.fileno(), REQUEST_FD)
            os.environ[LAUNCHER_PID_VARIABLE] = str(os.getppid())
            os.environ[LAUNCHER_FORMAT_VARIABLE] = "2"
            steps = [word for step in launch.hook_steps for word in step]
            user = [*map(str, launch.owner), ""]
            os._exit(enter_view.main(str(len(launch.hook_steps)), *steps, *user, *argv))
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        output.seek(0)
        return (code if code >= 0 else 128 - code), output.read()


def forward_signals(send: Callable[[int, int], None]) -> None:
    def handle(signum: int, _: object) -> None:
        if (pid := read_container_pid()) is None:
            sys.exit(128 + signum)
        with suppress(ProcessLookupError):
            send(pid, signum)

    for name in FORWARDED_SIGNALS:
        signal.signal(signal.Signals[f"SIG{name}"], handle)


def wait_for_exit(processes: Processes) -> int:
    code = processes.wait(None)
    assert code is not None
    return code


def has_terminal() -> bool:
    return os.isatty(0) and os.isatty(1)


def join_instance(launch: Launch, request: Request, layer: Layer) -> int:
    inherited = json.loads((layer.runtime / VARIABLES_FILE).read_text())
    request = msgspec.structs.replace(request, environment=inherited | request.environment)
    process = runtime_spec.build_process(launch, request, has_terminal=has_terminal())
    with guard_processes(launch.program_path) as processes:
        forward_signals(os.kill)
        processes.start_runc(layer.runtime, ["exec", "--process=config.json"], process)
        return wait_for_exit(processes)


def run_instance(launch: Launch, request: Request, layer: Layer) -> int:
    resolv_conf, dns_server = network.translate_resolver(network.read_host_file("/etc/resolv.conf"))
    hostname = runtime_spec.get_hostname(launch)
    is_main = layer.record.process == MAIN_PROCESS
    names, routes = relay.plan_routes(launch.image.hosts, request, is_main=is_main)
    relayed_ports = {port for _, port in routes}
    request = msgspec.structs.replace(
        request, outbound_ports=sorted(set(request.outbound_ports) - relayed_ports)
    )
    files = {
        **request.files,
        "/etc/resolv.conf": resolv_conf,
        "/etc/hosts": network.translate_hosts(
            network.read_host_file("/etc/hosts"), hostname, names
        ),
        "/etc/hostname": f"{hostname}\n",
    }
    mounts.mount_root(layer)
    mounts.mount_tun_device()
    binds = list(mounts.stage_mounts(launch, layer, files))
    process = runtime_spec.build_process(launch, request, has_terminal=has_terminal())

    def send_signal(pid: int, signum: int) -> None:
        if signum == signal.SIGTERM:
            stop_container(pid, launch.stop_signal, has_init=launch.image.init)
        elif signum == signal.SIGINT:
            stop_container(pid, signum, has_init=launch.image.init)
        else:
            os.kill(pid, signum)

    with (
        create_namespaces(launch.owner) as namespaces,
        guard_processes(launch.program_path) as processes,
    ):
        forward_signals(send_signal)
        options = network.list_outbound_options(request, dns_server)
        processes.start_pasta(options, namespaces, launch.owner)
        network.create_inbound_interface(namespaces)
        if routes:
            start_relay(launch, routes, namespaces, processes)
        pid_namespace = processes.start_init(namespaces) if launch.image.init else ""
        container = runtime_spec.build_container(
            launch, process, str(mounts.ROOT), str(namespaces), binds, pid_namespace
        )
        processes.start_runc(layer.runtime, ["run"], container)
        if is_main and request.inbound_ports:
            if port := wait_for_port(request, namespaces, processes, relayed_ports):
                layer.mark_started()
                options = network.list_inbound_options(request, port)
                processes.start_pasta(options, namespaces, launch.owner)
                (layer.runtime / PORTS_OPEN).touch()
        elif layer.record.process not in STARTUP_HOOKS and processes.wait(START_S) is None:
            layer.mark_started()
        return wait_for_exit(processes)


def start_relay(
    launch: Launch, routes: Mapping[Address, Address], namespaces: Path, processes: Processes
) -> None:
    with network.enter_network(namespaces):
        listeners = {
            socket.create_server(address, backlog=socket.SOMAXCONN): destination
            for address, destination in routes.items()
        }
    fds = [listener.fileno() for listener in listeners]
    processes.fork("relay", lambda: relay.serve(listeners, launch.owner), fds)
    for listener in listeners:
        listener.close()


def wait_for_port(
    request: Request, namespaces: Path, processes: Processes, relayed_ports: set[int]
) -> int | None:
    """Return the image's main port once it is open, or None if the container exits first."""
    _, expected = request.inbound_ports[0]
    started_at, elapsed_s, last_hint = time.monotonic(), 0.0, ""
    while processes.wait(min(POLL_S + elapsed_s / 50, PORT_POLL_MAX_S)) is None:
        reachable, local = network.list_open_ports(
            namespaces, [*request.outbound_ports, *relayed_ports]
        )
        if expected in reachable or (reachable and not expected):
            return expected or reachable[0]
        elapsed_s = time.monotonic() - started_at
        hint = describe_wrong_ports(expected, reachable, local) if elapsed_s > START_S else ""
        if hint and hint != last_hint:
            sys.stderr.write(f"stead: {hint}\n")
            last_hint = hint
    return None


def describe_wrong_ports(expected: int, reachable: Sequence[int], local: Sequence[int]) -> str:
    if expected in local or (local and not reachable):
        port = expected if expected in local else local[0]
        return (
            f"the image listens on port {port} only at localhost; next: make it listen on 0.0.0.0"
        )
    if not reachable:
        return ""
    return (
        f"the image listens on port {reachable[0]}, but not on {expected}; next: set "
        f"ports = {{ port = {reachable[0]} }} in [image] in the plan"
    )


def run_image(launch: Launch, request: Request) -> int:
    store = ImageStore(Path(launch.service_dir))
    is_probe = not launch.process
    mounts.enter_stage()
    for layer in store.list_layers():
        is_wanted = layer.record.instance in launch.joined_instances
        if is_wanted and layer.is_running and (layer.runtime / CONTAINER).exists():
            has_ports = layer.record.process == MAIN_PROCESS and request.inbound_ports
            if is_probe and has_ports and not (layer.runtime / PORTS_OPEN).exists():
                raise ServiceError("the image", "has not opened its port for other machines")
            return join_instance(launch, request, layer)
    if is_probe:
        raise ServiceError("the image", "is not running")
    inputs = (request.argv, sorted({**request.environment, START_ID_VARIABLE: ""}.items()))
    record = LayerRecord(
        root_digest=launch.image.root_digest,
        process=launch.process,
        instance=launch.instance,
        volume_list=identify_volume_list(Path(launch.service_dir)),
        disposable=launch.image.disposable,
        inputs=hashlib.sha256(ascii(inputs).encode()).hexdigest(),
    )
    with store.use_layer(record) as layer:
        variables = layer.runtime / VARIABLES_FILE
        variables.write_text(json.dumps(request.environment))
        try:
            return run_instance(launch, request, layer)
        finally:
            variables.unlink(missing_ok=True)


def read_hook_environment(environ: Mapping[str, str]) -> dict[str, str]:
    return {
        name.removeprefix(VARIABLE_PREFIX): value
        for name, value in environ.items()
        if name.startswith(VARIABLE_PREFIX)
    }


def main(argv: Sequence[str]) -> int:
    launch = msgspec.json.decode(os.environ.pop(LAUNCH_VARIABLE), type=Launch)
    initial = read_hook_environment(os.environ)
    code, output = run_hook(launch, argv)
    if code or not output:
        return code
    os.umask(0o022)
    try:
        return run_image(launch, parse_request(output, launch.image, initial))
    except (SteadError, OSError) as error:
        sys.stderr.write(f"stead: {with_next(error)}\n")
        return EXIT_FAILED


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
