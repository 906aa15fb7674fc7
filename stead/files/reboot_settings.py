"""Parse and format the keys in [fleet] that let the hosts reboot for patches."""

from __future__ import annotations

from typing import Final

from steadlib.cli.duration import format_duration
from steadlib.errors import FormatError
from steadlib.fields import Fields
from steadlib.schedules import schedule
from supervisor.fleet.core.declaration import REBOOT_WINDOW_S, DeclaredReboots

REBOOT_KEYS: Final = ("reboot-at", "reboot-window", "reboot-single-instances")
NEVER: Final = "never"  # This lets an environment turn the inherited window off.
WINDOW_MIN_S: Final = 300.0  # A host waits for the others and for its turn first.
EXAMPLE: Final = 'set reboot-at = "0 3 * * SUN" for Sundays from 03:00 UTC'


def parse_reboots(settings: Fields) -> DeclaredReboots:
    cron = settings.text("reboot-at", None)
    if cron is None and (key := next((key for key in REBOOT_KEYS if key in settings), None)):
        raise FormatError(settings.subject, f"has {key}, but no reboot-at", next=EXAMPLE)
    if cron is None or cron == NEVER:
        return DeclaredReboots()
    try:
        schedule.read({"cron": cron}, settings.subject)
    except FormatError:
        subject = f"{settings.subject}: reboot-at {cron[:80]!r}"
        raise FormatError(subject, "is not a valid cron expression", next=EXAMPLE) from None
    subject = f"{settings.subject}: reboot-window"
    window_s = schedule.read_duration(settings.text("reboot-window", REBOOT_WINDOW_S), subject)
    if window_s < WINDOW_MIN_S:
        raise FormatError(subject, "is too short", next="allow at least 5m for each host")
    return DeclaredReboots(
        schedule=cron,
        window_s=window_s,
        includes_single_instances=settings.flag("reboot-single-instances", default=False),
    )


def list_reboot_settings(reboots: DeclaredReboots) -> dict[str, object]:
    """Return the keys that declare a window. Those that have their default values are None."""
    has_own_window = reboots.window_s != REBOOT_WINDOW_S
    return {
        "reboot-at": reboots.schedule or None,
        "reboot-window": format_duration(reboots.window_s) if has_own_window else None,
        "reboot-single-instances": reboots.includes_single_instances or None,
    }
