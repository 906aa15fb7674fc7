"""Combine the configuration of an image with the settings of its plan."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Collection, Iterable
from dataclasses import replace
from typing import Final

from builder.image.core.documents import Healthcheck, RunConfig
from builder.image.core.tree import Tree
from builder.plan.connection_script import list_secret_files
from builder.plan.connections import add_default_port
from builder.plan.model import Image, Plan, Probe, Service
from hart.image.settings import ID_COUNT, RUN_IMAGE, ImageSettings, is_storable_path, is_within
from hart.runtime.probes import ProbeKind
from steadlib.errors import PlanError

DEFAULT_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
HTTP_PORTS: Final = (80, 8080, 8000, 3000, 5000)
# The usual ports of SSH, mail, DNS, TLS, Caddy's API, databases, FastCGI and debuggers.
OTHER_PORTS: Final = (22, 25, 53, 443, 1025, 1110, 2019, 2222, 3306, 5432, 6379, 8443, 9000, 9229)
METRICS_PORTS: Final = (9090, 9091, 9100)
ENGINE_SOCKETS: Final = ("/docker.sock", "/podman.sock", "/containerd.sock")
DOCKER_DEFAULT_S: Final = 30.0  # The default interval and timeout of a HEALTHCHECK.
DOCKER_RETRIES: Final = 3
HEALTH_INTERVAL_MIN_S: Final = 5.0  # Each check starts Python and runc.
HEALTH_INTERVAL_MAX_S: Final = 30.0  # A longer interval would hide an outage.
ENTRY_S: Final = 3.0  # On a busy host, entering the image must not use up a short timeout.
START_S: Final = 180.0  # Many images migrate their database before they listen.
SIGRTMIN: Final = 34


def build_settings(
    plan: Plan, config: RunConfig, tree: Tree, read_text: Callable[[str], str], root_digest: str
) -> ImageSettings:
    image = plan.image
    assert image is not None
    uid, gid, groups, home = resolve_user(
        image.user or config.user or "", read_text("/etc/passwd"), read_text("/etc/group")
    )
    variables = dict(entry.split("=", 1) for entry in config.env or () if "=" in entry)
    volumes, data_files, disposable = _resolve_data_paths(image, config, tree)
    ports = image.ports
    if ports is None and "port" in plan.exports:
        ports = {plan.exports["port"]: choose_port(list_tcp_ports(config.exposed_ports or ()))}
    stop_signal = (plan.service or Service()).stop_signal or config.stop_signal or "TERM"
    stop_signal = stop_signal.upper().removeprefix("SIG")
    if match := re.fullmatch(r"RTMIN\+([0-9]+)", stop_signal):
        stop_signal = str(SIGRTMIN + int(match[1]))
    return ImageSettings(
        root_digest=root_digest,
        entrypoint=() if config.entrypoint == ("",) else config.entrypoint or (),
        command=config.cmd or (),
        environment={"PATH": DEFAULT_PATH, "HOME": home, **variables, **plan.environment},
        directory="/" + (image.directory or config.working_dir or "").strip("/"),
        uid=uid,
        gid=gid,
        groups=groups,
        stop_signal=stop_signal,
        ports=ports or {},
        volumes=volumes,
        data_files=data_files,
        disposable=disposable,
        config_files=image.config_files,
        static={path: tree.resolve(directory) for path, directory in image.static.items()},
        hosts={name: add_default_port(target) for name, target in image.hosts.items()},
        secret_files=list_secret_files(plan),
        init=image.init,
        share_volumes=image.share_volumes,
    )


def _resolve_data_paths(image: Image, config: RunConfig, tree: Tree) -> list[tuple[str, ...]]:
    """Return the volumes, data files and disposable paths, without symbolic links."""
    disposable = set(map(tree.resolve, image.disposable))
    declared = map(tree.resolve, config.volumes or ())
    volumes = {path for path in declared if is_storable_path(path)}
    volumes = {path for path in volumes if not is_within(path, *disposable)}
    volumes |= set(map(tree.resolve, image.volumes))
    files = set(map(tree.resolve, image.data_files))
    for path in sorted(volumes | files | disposable):
        if not is_storable_path(path):
            raise PlanError("[image]", f"names a link to {path}, which cannot hold data")
    for path in sorted(volumes | files):
        if path.endswith(ENGINE_SOCKETS):
            raise PlanError(
                "the image",
                f"asks for {path}, which would give it control of the host",
                next=f'if it works without the socket, add disposable = ["{path}"] to [image]',
            )
        if node := tree.find(path):  # Compose does not say whether a mount is a file.
            wrong, right = (volumes, files) if node.children is None else (files, volumes)
            wrong.discard(path)
            right.add(path)
    volumes = {path for path in volumes if not is_within(path, *(volumes - {path}))}
    files = {path for path in files if not is_within(path, *volumes)}
    return [tuple(sorted(paths)) for paths in (volumes, files, disposable)]


def resolve_user(text: str, passwd: str, group: str) -> tuple[int, int, tuple[int, ...], str]:
    """Return the user ID, group ID, supplementary groups and home directory for `USER[:GROUP]`."""
    user_name, _, group_name = text.partition(":")
    groups = _split_rows(group, 4)
    uid, account = _look_up(user_name or "0", _split_rows(passwd, 6), "user")
    gid, _ = _look_up(group_name or (account[3] if account else "0"), groups, "group")
    supplementary = set()
    if account and not group_name:
        supplementary = {int(row[2]) for row in groups if account[0] in row[3].split(",")}
    home = account[5] if account else ""
    return uid, gid, tuple(sorted(id_ for id_ in supplementary if id_ < ID_COUNT)), home or "/"


def _split_rows(text: str, width: int) -> list[list[str]]:
    rows = (line.strip().split(":") + [""] * width for line in text.splitlines())
    return [row for row in rows if row[2].isdecimal()]


def _look_up(name: str, rows: list[list[str]], kind: str) -> tuple[int, list[str] | None]:
    row = next((row for row in rows if row[2 if name.isdecimal() else 0] == name), None)
    number = row[2] if row else {"root": "0"}.get(name, name)
    if not number.isdecimal() or int(number) >= ID_COUNT:
        raise PlanError(
            f"{kind} {name!r}",
            f"has an ID above {ID_COUNT - 1}" if number.isdecimal() else "is not in the image",
            next='set another one in [image], such as user = "65534:65534"',
        )
    return int(number), row


def list_tcp_ports(exposed: Iterable[str]) -> list[int]:
    numbers = (entry.lower().removesuffix("/tcp") for entry in exposed)
    return [int(text) for text in numbers if text.isdecimal() and 0 < int(text) < 65536]


def choose_port(ports: Iterable[int]) -> int:
    """Return the port that most likely serves plain HTTP, or 0 if there is none."""
    return min(
        ports,
        key=lambda port: (
            port not in HTTP_PORTS,
            port % 1000 == 443,
            port in OTHER_PORTS or port in METRICS_PORTS,
        ),
        default=0,
    )


def quote_command(words: Iterable[str]) -> str:
    """Return a command as literal text for a shell template."""
    return re.sub(r"\{(?=\{)", "{''", shlex.join(words))


def convert_healthcheck(
    check: Healthcheck, shell: tuple[str, ...] | None = None
) -> tuple[Probe, Probe] | None:
    """Return the readiness probe and the health check, or None if the check is disabled."""
    kind, *words = check.test or ("NONE",)
    if kind not in ("CMD", "CMD-SHELL") or not words:
        return None
    if kind == "CMD-SHELL":
        words = [*(shell or ("/bin/sh", "-c")), " ".join(words).strip()]
    timeout_s = (check.timeout / 1e9 or DOCKER_DEFAULT_S) + ENTRY_S
    ready = Probe(
        kind=ProbeKind.EXEC,
        target=f"exec {RUN_IMAGE} --exec {quote_command(words)}",
        numbers={
            "interval_s": 1.0,
            "timeout_s": timeout_s,
            "deadline_s": START_S + check.start_period / 1e9,
        },
    )
    interval_s = check.interval / 1e9 or DOCKER_DEFAULT_S
    numbers = {
        "interval_s": min(max(interval_s, HEALTH_INTERVAL_MIN_S), HEALTH_INTERVAL_MAX_S),
        "timeout_s": timeout_s,
        "failures": check.retries or DOCKER_RETRIES,
    }
    return ready, replace(ready, numbers=numbers)


def add_probes(
    service: Service, hooks: Collection[str], config: RunConfig, settings: ImageSettings
) -> Service:
    """Add the probes that a plan lacks, from the HEALTHCHECK or else for the main port."""
    has_health = service.health is not None or "health-check" in hooks
    probes = None
    if config.healthcheck and not has_health:
        probes = convert_healthcheck(config.healthcheck, config.shell)
    if probes is None and settings.ports:
        key = next(iter(settings.ports))
        tcp = Probe(kind=ProbeKind.TCP, target=f"127.0.0.1:{{{{cfg.{key}}}}}")
        probes = replace(tcp, numbers={"deadline_s": START_S}), tcp
    if probes is None:
        return service
    if service.ready is None and "ready" not in hooks:
        service = replace(service, ready=probes[0])
    return service if has_health else replace(service, health=probes[1])
