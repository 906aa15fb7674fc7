"""Parse and schedule a package's readiness probe and health check.

A package declares them with the `[ready]` and `[health]` tables of service.toml, or with the
`ready` and `health-check` hooks.

- A table selects exactly one of the kinds in hart/runtime/probes.py, and takes precedence over the
  hook. A table without a kind only sets the hook's intervals.
- A service with neither gets a health check of its exposed ports (see groups/exposed_ports.py).
- The `notify` and `fd` kinds run no probe. Instead, the service notifies the holder (see
  supervisor/holder/readiness.py).
- An ambiguous response has the result "unknown", which counts as a failure.
- The first health check runs immediately, because the service is not used until then. It is
  followed by one random delay (Habitat's "splay"), so that services that start together are not
  always checked together.

service/health_checks/probe.py runs the probes.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from hart.runtime.probes import (
    HEALTH_DEFAULTS,
    PROBES,
    READY_DEFAULTS,
    SELF_REPORTED_KINDS,
    ProbeKind,
    get_allowed_kinds,
)
from steadlib.errors import FormatError
from steadlib.fields import Fields
from steadlib.limits import (
    HEALTH_FAILURES,
    HEALTH_SUCCESSES,
    HOOK_TIMEOUTS_S,
    PROBE_INTERVAL_MIN_S,
    READY_DEADLINE_S,
    READY_INTERVAL_S,
    ROLLOUT_MIN_PASSED_CHECKS,
)
from supervisor.model.lifecycle.events import Check
from supervisor.model.lifecycle.health_counter import PASSING_RESULTS

HEALTH_INTERVAL_S: Final = 30.0  # Habitat's default interval between checks.
# A failed check is retried quickly, so that three failures are detected within seconds.
HEALTH_RETRY_S: Final = 5.0


class ServiceProbe(Struct, frozen=True, kw_only=True):
    """One probe of a service.

    If `kind` is None, `target` is the name of a hook. Otherwise it is the value from service.toml,
    which is usually a template.
    """

    kind: ProbeKind | None
    target: str
    interval_s: float
    timeout_s: float
    # The upper bound of the random delay after the first passed health check. It never exceeds the
    # interval.
    splay_s: float = 0.0
    checks_exposed_ports: bool = False  # If this is true, there is no kind and no target.


EXPOSED_PORTS_PROBE: Final = ServiceProbe(
    kind=None,
    target="",
    interval_s=HEALTH_DEFAULTS["interval_s"],
    timeout_s=HEALTH_DEFAULTS["timeout_s"],
    checks_exposed_ports=True,
)


class Probes(Struct, frozen=True, kw_only=True):
    """The readiness probe and the health check of a package."""

    ready: ServiceProbe | None
    health: ServiceProbe | None
    ready_deadline_s: float = READY_DEADLINE_S
    health_failures: int = HEALTH_FAILURES
    health_successes: int = HEALTH_SUCCESSES
    # The number of consecutive failed health checks before a restart, or 0 for never.
    restart_after: int = 0

    @property
    def notifies_ready(self) -> bool:
        """Whether the service itself reports that it is ready."""
        return self.ready is not None and self.ready.kind in SELF_REPORTED_KINDS

    @property
    def uses_sd_notify(self) -> bool:
        """Whether the service reports its readiness with sd_notify."""
        return self.ready is not None and self.ready.kind is ProbeKind.NOTIFY

    @property
    def notify_fd(self) -> int | None:
        """The descriptor on which the service reports its readiness, if it uses one."""
        if self.ready is not None and self.ready.kind is ProbeKind.FD:
            return int(self.ready.target)
        return None

    @property
    def awaited_notification(self) -> str:
        """A description of the readiness notification that the service has yet to send.

        For a service that is probed instead, the probe's result explains why it is not ready.
        """
        if self.ready is None or self.ready.kind is None:
            return ""
        message_template = PROBES[self.ready.kind].missing
        return message_template.format(self.ready.target)


def parse_probes(
    tables: Mapping[str, object],
    hooks: frozenset[str],
    *,
    interval_s: float | None,
    subject: str,
    exposes_ports: bool = False,
) -> Probes:
    """Build the probes from service.toml and the package's hooks.

    `interval_s` is the operator's override of the health check interval.
    """
    ready, health = (Fields(tables, subject).subtable(purpose) for purpose in ("ready", "health"))
    ready_probe = _choose_ready_probe(ready, tables, hooks)
    health_probe = _choose_health_probe(health, tables, hooks)
    if exposes_ports and ready_probe is None and health_probe is None:
        health_probe = EXPOSED_PORTS_PROBE
    if health_probe is not None:
        interval_s = interval_s or health_probe.interval_s
        health_probe = replace(
            health_probe,
            interval_s=interval_s,
            splay_s=min(health.seconds("splay_s", interval_s), interval_s),
        )
    return Probes(
        ready=ready_probe,
        health=health_probe,
        ready_deadline_s=_read_positive(ready, "deadline_s", READY_DEADLINE_S),
        health_failures=health.integer("failures", HEALTH_FAILURES, minimum=1),
        health_successes=health.integer("successes", HEALTH_SUCCESSES, minimum=1),
        restart_after=health.integer("restart_after", 0),
    )


def _choose_ready_probe(
    ready: Fields, tables: Mapping[str, object], hooks: frozenset[str]
) -> ServiceProbe | None:
    """Return the probe for the `ready` hook or the `[ready]` table, if the package has either."""
    if "ready" in hooks and not _declares_kind(ready, "ready"):
        return ServiceProbe(
            kind=None,
            target="ready",
            interval_s=_read_positive(ready, "interval_s", READY_INTERVAL_S),
            timeout_s=HOOK_TIMEOUTS_S["ready"],
        )
    return _parse_probe(ready, "ready", READY_DEFAULTS) if "ready" in tables else None


def _choose_health_probe(
    health: Fields, tables: Mapping[str, object], hooks: frozenset[str]
) -> ServiceProbe | None:
    """Return the probe for the `health-check` hook or the `[health]` table, if there is either."""
    if "health-check" in hooks and not _declares_kind(health, "health"):
        interval = _read_positive(health, "interval_s", HEALTH_INTERVAL_S)
        return ServiceProbe(
            kind=None,
            target="health-check",
            interval_s=interval,
            timeout_s=HOOK_TIMEOUTS_S["health-check"],
        )
    return _parse_probe(health, "health", HEALTH_DEFAULTS) if "health" in tables else None


# Parsing of a single table. `purpose` is "ready" or "health".
def _declares_kind(table: Fields, purpose: str) -> bool:
    """Return whether the table selects a kind of probe, which takes precedence over the hook."""
    return bool(set(get_allowed_kinds(purpose)) & set(table.table))


def _parse_probe(table: Fields, purpose: str, defaults: Mapping[str, float]) -> ServiceProbe:
    kinds = get_allowed_kinds(purpose)
    declared = [kind for kind in kinds if kind in table]
    if len(declared) != 1:
        raise FormatError(table.subject, f"needs exactly one of {', '.join(kinds)}")
    return ServiceProbe(
        kind=declared[0],
        target=_parse_target(declared[0], table),
        interval_s=_read_positive(table, "interval_s", defaults["interval_s"]),
        timeout_s=_read_positive(table, "timeout_s", defaults["timeout_s"]),
    )


def _parse_target(kind: ProbeKind, table: Fields) -> str:
    """Return the probe's target as text, using the kind's own parser if it has one."""
    if (read := PROBES[kind].read) is not None:
        try:
            return read(table.table[kind])
        except ValueError as error:
            raise FormatError(table.subject, f"{kind} {error}") from None
    if not (text := table.text(kind)).strip():
        raise FormatError(table.subject, f"{kind} is empty")
    return text


def _read_positive(table: Fields, key: str, default: float) -> float:
    if not (seconds := table.seconds(key, default)):
        raise FormatError(table.subject, f"{key} must be greater than zero")
    return seconds


def get_check_delay(probe: ServiceProbe, check: Check, *, starting: bool) -> float:
    """Return the seconds until the next health check.

    The delay is shorter after a failed check and while the service is starting.
    """
    interval_s = max(probe.interval_s, PROBE_INTERVAL_MIN_S)
    if starting:
        return min(interval_s, READY_INTERVAL_S)
    return interval_s if check in PASSING_RESULTS else min(interval_s, HEALTH_RETRY_S)


def limit_delay_for_trial(delay_s: float, trial_s: float) -> float:
    """Shorten a delay so that enough checks fit into a period of `trial_s` seconds."""
    return min(delay_s, max(trial_s / ROLLOUT_MIN_PASSED_CHECKS, PROBE_INTERVAL_MIN_S))


def get_first_check_delay(probe: ServiceProbe, random_fraction: float) -> float:
    """Return the delay after the first passed check. `random_fraction` is random in [0, 1)."""
    if not probe.splay_s:
        return max(probe.interval_s, PROBE_INTERVAL_MIN_S)
    return max(probe.splay_s * random_fraction, PROBE_INTERVAL_MIN_S)


def interpret_hook_exit(code: int | None) -> Check:
    """Convert the exit code of a health-check hook to a result.

    As in Habitat, 0 is OK, 1 is a warning, 2 is critical and anything else is unknown. `code` is
    None if the hook was killed or timed out.
    """
    if code is None:
        return Check.UNKNOWN
    return {0: Check.OK, 1: Check.WARNING, 2: Check.CRITICAL}.get(code, Check.UNKNOWN)


def interpret_status_line(status_line: bytes) -> tuple[Check, str]:
    """Convert an HTTP status line to a result and a description.

    A 2xx status is OK, any other status is critical, and a response that is not HTTP is unknown.
    """
    words = status_line.split()
    if len(words) < 2:
        return Check.UNKNOWN, "the response is not HTTP"
    version, status = words[:2]
    if not version.startswith(b"HTTP/1.") or not status.isdigit() or len(status) != 3:
        return Check.UNKNOWN, "the response is not HTTP"
    result = Check.OK if status.startswith(b"2") else Check.CRITICAL
    return result, f"HTTP {status.decode()}"
