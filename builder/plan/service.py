"""Parse the [service] table of plan.toml, or the service.toml that accompanies a plan.sh.

Each `take_*` method of a `TableReader` consumes a key. The reader keeps the unread keys in `left`
and the valid keys in `known`, and `finish()` reports the unread keys as unknown.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Any

from builder.plan.initial_data import VALID_DATA_PATH, find_overlapping_path
from builder.plan.model import COUNTS, SIGNALS, Probe, Service
from builder.plan.table_reader import TableReader, brief
from hart.runtime import hook_timeouts
from hart.runtime.assets import parse_assets
from hart.runtime.host_paths import find_path_problem
from hart.runtime.listen import parse_listen_address
from hart.runtime.probes import (
    HEALTH_DEFAULTS,
    POLLED_KINDS,
    PROBES,
    READY_DEFAULTS,
    ProbeKind,
    get_allowed_kinds,
)
from hart.runtime.resource_limits import LIMITS, LOG_SETTINGS, normalize_amount, parse_amount
from steadlib.errors import FormatError
from steadlib.limits import DRAIN_MAX_S, DRAIN_TIMEOUT_S, FIRST_LISTEN_FD, LISTEN_MAX

ACCOUNT = re.compile(r"[a-z_][a-z0-9_-]{0,31}\$?")
DAY_S = 86_400  # Longer durations are assumed to be typos.


def read_service(reader: TableReader) -> Service:
    """Parse the [service] table."""
    reader.aliases = {
        "shutdown_signal": "stop_signal",
        "shutdown_timeout": "stop_timeout_s",
        "stop_timeout": "stop_timeout_s",
    }
    user = reader.take_text("user", pattern=ACCOUNT, what="a user name")
    states_overlap = reader.has("overlap")
    overlap = reader.take("overlap", bool, default=False)
    service = Service(
        run=reader.take_text("run", lines=True),
        setup=reader.take_text("setup", lines=True) or "",
        user=user or "hab",
        group=reader.take_text("group", pattern=ACCOUNT, what="a group name") or user or "hab",
        stop_signal=read_stop_signal(reader),
        stop_timeout_s=reader.take_whole("stop_timeout_s", low=0, high=DAY_S),
        new_privileges=reader.take("new_privileges", bool, default=False),
        private_tmp=reader.take("private_tmp", bool, default=False),
        readable_paths=reader.take_texts("readable_paths") or (),
        writable_paths=reader.take_texts("writable_paths") or (),
        listen=read_listen(reader),
        overlap=overlap if states_overlap else None,
        routes=reader.take("routes", bool, default=False),
        assets=read_assets(reader),
        static=read_assets(reader, "static"),
        data=read_data(reader),
        limits=read_amounts(reader, "limits", LIMITS),
        logs=read_amounts(reader, "logs", LOG_SETTINGS),
        ready=read_probe(reader, "ready", READY_DEFAULTS),
        health=read_probe(reader, "health", HEALTH_DEFAULTS),
        drain=read_drain(reader),
        timeouts=read_timeouts(reader),
    )
    _check_probes_against_listen(reader, service)
    if problem := find_path_problem([*service.readable_paths, *service.writable_paths]):
        is_readable_wrong = find_path_problem(service.readable_paths)
        reader.problem("readable_paths" if is_readable_wrong else "writable_paths", problem)
    reader.finish()
    return service


def read_stop_signal(reader: TableReader) -> str | None:
    signal = reader.take_text("stop_signal")
    if signal is not None:
        signal = signal.upper().removeprefix("SIG")
        if signal not in SIGNALS:
            reader.problem("stop_signal", f"{signal!r} is not one of {' '.join(SIGNALS)}")
            signal = None
    return signal


def _check_probes_against_listen(reader: TableReader, service: Service) -> None:
    """Report probes that conflict with the listening sockets that Stead passes to the program."""
    ready = service.ready
    if ready is not None and ready.kind is ProbeKind.FD:
        first_free_fd = FIRST_LISTEN_FD + len(
            service.listen
        )  # The sockets are numbered from FIRST_LISTEN_FD.
        if int(ready.target) < first_free_fd:
            reader.problem(
                "ready",
                f"file descriptor {ready.target} is used by a listen socket: "
                f"use fd = {first_free_fd}",
            )
    for key, probe in (("ready", service.ready), ("health", service.health)):
        if service.listen and probe is not None and probe.kind is ProbeKind.TCP:
            reader.problem(
                "listen",
                f"[service.{key}] must use http or exec instead of tcp, because a listen socket "
                "always accepts connections",
            )


def read_listen(reader: TableReader) -> tuple[str, ...]:
    """Parse the addresses on which Stead opens listening sockets for the program."""
    addresses = reader.take_texts("listen", single=True) or ()
    if len(addresses) > LISTEN_MAX:
        reader.problem("listen", f"listen accepts at most {LISTEN_MAX} addresses")
    for address in addresses:
        if "{{" not in address:  # Templates are validated when the service runs.
            try:
                parse_listen_address(address)
            except FormatError as error:
                reader.problem("listen", f"{brief(address)} {error.cause}")
    return addresses


def read_assets(reader: TableReader, key: str = "assets") -> dict[str, str]:
    """Parse the [service.assets] or the [service.static] table."""
    try:
        return parse_assets({key: reader.take(key, dict, default={})}, subject="", key=key)
    except FormatError as error:
        reader.problem(key, error.cause)
        return {}


def read_data(reader: TableReader) -> tuple[str, ...]:
    """Parse the package paths that become symlinks into the service's data directory."""
    reader.known.add("data")
    if not reader.has("data"):
        return ()
    description = "a path in the package, such as app/data/ or app/notes.db"
    paths = reader.take_texts("data", pattern=VALID_DATA_PATH, what=description) or ()
    if conflict := find_overlapping_path(paths):
        reader.problem("data", f"{conflict} is listed twice or is inside another entry")
        return ()
    return paths


def read_amounts(
    service: TableReader, key: str, names: Sequence[str]
) -> dict[str, int | float | str]:
    """Parse [service.limits] or [service.logs] into units that every host understands."""

    def parse_value(name: str, value: Any) -> Any:
        parse_amount(name, value, subject="", allowed=names)  # This only validates the value.
        return normalize_amount(name, value) if isinstance(value, str) else value

    return read_each(service.take_table(key), names, parse_value)


def read_timeouts(service: TableReader) -> dict[str, float]:
    """Parse [service.timeouts], which sets each hook's timeout in seconds."""
    return read_each(
        service.take_table("timeouts"),
        hook_timeouts.TIMED_HOOKS,
        lambda name, value: hook_timeouts.parse_timeouts({name: value}, subject="")[name],
    )


def read_each(
    reader: TableReader, names: Sequence[str], read: Callable[[str, Any], Any]
) -> dict[str, Any]:
    """Parse whichever of the named keys are present in a table.

    `read` converts one value, and raises FormatError if the value is invalid.
    """
    reader.known.update(names)
    values = {}
    for name in filter(reader.has, names):
        try:
            values[name] = read(name, reader.left.pop(name))
        except FormatError as error:
            reader.problem(name, error.cause)
    reader.finish()
    return values


def read_drain(service: TableReader) -> dict[str, float]:
    """Parse the [service.drain] table, whose values are in seconds."""
    reader = service.take_table("drain")
    parsed = {name: reader.take_seconds(name, DRAIN_MAX_S) for name in ("wait_s", "timeout_s")}
    settings = {name: value for name, value in parsed.items() if value is not None}
    timeout_s = settings.get("timeout_s", DRAIN_TIMEOUT_S)
    if settings.get("wait_s", 0.0) > timeout_s:
        reader.problem("wait_s", f"wait_s must not exceed timeout_s ({timeout_s:g})")
    reader.finish()
    return settings


def read_probe(service: TableReader, key: str, numbers: dict[str, float]) -> Probe | None:
    """Parse [service.ready] or [service.health].

    The table must contain exactly one kind of probe, and it may contain numeric settings. `numbers`
    maps the names of those settings to their defaults.
    """
    if not service.has(key):
        service.known.add(key)
        return None
    reader = service.take_table(key)
    kinds = get_allowed_kinds(key)
    targets = {kind: read_target(reader, kind) for kind in kinds if reader.has(kind.value)}
    reader.known.update(kind.value for kind in kinds)
    if targets and not targets.keys() & set(POLLED_KINDS):
        # The service reports its own readiness, so the settings for polling do not apply.
        for name in ("interval_s", "timeout_s"):
            if reader.has(name):
                reader.problem(
                    name,
                    f"{name} applies only to {', '.join(POLLED_KINDS)}; "
                    f"with {' and '.join(targets)}, the service reports its own readiness",
                )
    settings = _read_probe_settings(reader, defaults=numbers)
    reader.finish()
    if len(targets) != 1:
        reader.problem(
            None,
            f"{key} must set exactly one of {', '.join(kinds)} (found "
            f"{' and '.join(targets) or 'none'})",
        )
        return None
    ((kind, target),) = targets.items()
    return Probe(kind=kind, target=target, numbers=settings) if target is not None else None


def _read_probe_settings(reader: TableReader, defaults: dict[str, float]) -> dict[str, float]:
    """Parse the numeric settings that a probe's table sets explicitly."""
    parsed = {name: read_probe_setting(reader, name) for name in defaults}
    settings = {name: float(value) for name, value in parsed.items() if value is not None}
    interval_s = settings.get("interval_s", defaults["interval_s"])
    if settings.get("splay_s", 0.0) > interval_s:
        reader.problem("splay_s", f"splay_s must not exceed interval_s ({interval_s:g})")
    return settings


def read_probe_setting(reader: TableReader, name: str) -> float | None:
    """Parse a probe's numeric setting, or return None if it is missing or invalid."""
    if name in COUNTS:  # The setting is a number of probes rather than a duration.
        # A `restart_after` of 0 means that failed probes never restart the service.
        minimum = 0 if name == "restart_after" else 1
        return reader.take_whole(name, minimum, DAY_S)
    # A `splay_s` of 0 disables the splay, the random delay that spreads out the probes.
    return reader.take_seconds(name, DAY_S, zero=name == "splay_s")


def read_target(reader: TableReader, kind: ProbeKind) -> str | None:
    """Parse the URL, address or command that a probe checks. Return None if it can't be read."""
    rules = PROBES[kind]
    if rules.read is not None:  # The value is not a template, as in `notify = true` or `fd = 3`.
        try:
            return rules.read(reader.left.pop(kind.value))
        except ValueError as error:
            reader.problem(kind.value, f"{kind} {error}")
            return None
    target = reader.take_text(kind.value, required=True, lines=rules.is_command) or None
    if target and not rules.is_command and re.search(r"\$[A-Za-z_{]", target):
        reader.problem(
            kind.value,
            f"{brief(target)} contains $ but is not run by a shell: "
            "to use a configuration value, write a template such as {{cfg.port}}",
        )
    elif target and rules.address is not None and "{{" not in target:
        # Templates are validated when the service runs.
        try:
            rules.address(target)  # Parse the address in order to validate it.
        except FormatError as error:
            reader.problem(kind.value, f"{brief(target)} {error.cause}")
    return target
