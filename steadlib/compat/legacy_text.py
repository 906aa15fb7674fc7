"""Parse the messages of old releases, which sent or stored only text.

This is the only module that may depend on the wording of a message. Its phrases come from the old
releases and must not be changed. Callers use it only when the structured field is absent.

The holder can be older than the supervisor, because it keeps running during upgrades.
"""

import re

from steadlib.errors import ErrorCode


def is_unknown_operation(cause: str) -> bool:
    """Return whether an old agent's error means that it does not support an operation."""
    return cause == "is too old for this command"


def is_advice_or_error(line: str) -> bool:
    return line.lstrip().startswith(("next: ", "error: "))


def split_printed_error(lines: list[str]) -> tuple[str, str]:
    """Extract the cause and next step from the output of a command run without --json."""
    cause, _, next_step = "; ".join(lines).rpartition("error: ")[2].partition("; next: ")
    return cause, next_step


def has_failed_certificate_order(certificate_state: str) -> bool:
    """Return whether the last order of a certificate from its CA has failed."""
    return "next attempt" in certificate_state


def parse_progress(line: str) -> dict[str, object] | None:
    """Return the fields of the event that a progress message represents, or None.

    A rollout's message looks like `rolling: web1 is switching: health-check period`. Its event has
    the keys `type`, `state` and `can_skip`. While a host is being updated, which old releases call
    switching, it also has `host`, `step`, `reason` and `in_health_check`.
    """
    state, _, text = line.partition(": ")
    if state == "warning":
        return {"type": "warning"}
    if state not in ("preparing", "rolling", "paused", "halted", "turning back"):
        return None
    event: dict[str, object] = {
        "type": "rollout",
        "state": state,
        "can_skip": "stead deploy skip" in text,
    }
    subject, _, reason = text.partition(": ")
    if state == "rolling" and subject.endswith(" is switching"):
        host = subject.removesuffix(" is switching")
        event.update(
            host=host,
            step="switching",
            reason=reason,
            in_health_check=is_health_check_period(reason),
        )
    return event


def is_health_check_period(reason: str) -> bool:
    return reason == "health-check period"


def is_pids_warning(warning: str) -> bool:
    """Return whether a holder's warning is about the `pids` limit.

    Old holders warn about this limit even if the service has only the default.
    """
    return warning.startswith("no pids limit: ")


def is_about_command(subject: str, command: str) -> bool:
    """Return whether an error's subject is the command, meaning that the host lacks it."""
    return subject in (command, f"command {command!r}")


def is_about_log(subject: str) -> bool:
    """Return whether a NotFoundError is about a log, meaning that the log is still empty."""
    return subject.startswith("log of ")


def classify_event(kind: str, text: str) -> str:
    """Classify an event in the timeline as "boot", "restart", "problem" or "info"."""
    if text.startswith("its supervisor started"):
        return "boot"
    if text == "restarted":
        return "restart"
    is_problem = kind == "crash" or (kind, text) == ("membership", "is unreachable")
    if kind == "health":
        is_problem = text != "serves again" and not text.endswith(": resolved")
    elif kind == "rollout":
        subject, _, result = text.partition(": ")
        is_problem = not subject.endswith(" began") and result.startswith(
            ("rolled back", "aborted")
        )
    return "problem" if is_problem else "info"


# Hosts compare hashes of these subjects, so that only one of them sends an expiry notification.
GATEWAY_EXPIRY_SUBJECT = "The certificate of the gateway on {host}"
OPERATOR_EXPIRY_SUBJECT = "Token {id} of operator {name}"


def parse_target_release(target: str) -> str:
    """Return the release in the description of a rollout's target, or an empty string."""
    return target.partition(" ")[0] if "/" in target else ""


def is_manual_rollback(reason: str) -> bool:
    return "rollback by" in reason


def is_replaced_by_restore(quarantine_reason: str) -> bool:
    return quarantine_reason == "a restore has replaced it"


def mentions_restore(reason: str, restore_id: str) -> bool:
    """Return whether the reason stored with a configuration names this restore."""
    return restore_id in reason


def mentions_member(descriptions: list[str], member_id: str) -> bool:
    """Return whether any description contains a ring member's shortened ID."""
    return any(member_id[:8] in description for description in descriptions)


def is_out_of_memory(reason: str) -> bool:
    return "out of memory (" in reason


def classify_exit(cause: str) -> str:
    """Classify an old holder's explanation of an exit as "background", "oom" or ""."""
    if cause.startswith("the program went to the background"):
        return "background"
    return "oom" if is_out_of_memory(cause) else ""


def summarize_status(
    reason: str, spec_error: str, *, has_log_lines: bool, is_degraded: bool
) -> str:
    """Return a service's reason without the parts that other fields of its status repeat.

    An old reason may end with `; degraded: …`, `; last lines: …` and the error in the service's
    spec file. `is_degraded` and `has_log_lines` say whether the status has separate fields for the
    first two.
    """
    if spec_error:
        reason = reason.removesuffix(f"; {spec_error}").removesuffix(
            f"; its spec file is ignored: {spec_error}"
        )
    if has_log_lines:
        reason = reason.partition("; last lines: ")[0]
    return reason.partition("; degraded: ")[0] if is_degraded else reason


def find_root_reason(notice: str) -> str:
    """Return why a service runs as root according to its notice, or an empty string."""
    if "runs as root" not in notice:
        return ""
    return notice.removeprefix("runs ").partition("; create it")[0]


def find_missing_service(subject: str) -> str:
    """Return the service that is the subject of a NotFoundError, or an empty string."""
    return subject.removeprefix("service ") if subject.startswith("service ") else ""


def uses_cgroups(containment: str) -> bool:
    """Return whether a holder's description of how it tracks processes names cgroups."""
    return bool(containment) and not containment.startswith("session only")


def parse_config_failure(reason: str, version: int) -> tuple[str, str]:
    """Extract the failure and any failed hook from a configuration rollback's reason."""
    failure = reason.removeprefix(f"version {version} ")
    # Look for words such as "the reconfigure hook" between the first two colons.
    match = re.match(r"[^:]*\bthe (\S+) hook\b", failure.partition(": ")[2])
    return failure, match[1] if match else ""


def parse_depot_error(status: int, detail: str) -> ErrorCode | None:
    """Infer the error code from the error response of a depot that sends no codes."""
    if status == 409:
        needs_tests = "has no passing tests" in detail
        if " approvals (" in detail:
            return ErrorCode.NEEDS_APPROVALS_AND_TESTS if needs_tests else ErrorCode.NEEDS_APPROVALS
        return ErrorCode.NEEDS_TESTS if needs_tests else None
    if status == 404:
        return ErrorCode.UNKNOWN_ROUTE if "/approvals" in detail else None
    if detail.endswith("is not 'HART-1'"):
        return ErrorCode.UNSUPPORTED_PACKAGE_FORMAT
    return ErrorCode.RELEASE_RUNNING if "runs on" in detail else None


# Depots store this reason when they yank a release that their upstream no longer offers.
YANKED_BY_MIRROR = "the depot that this one follows does not offer it any more"

# The reason of a rollout that was started without --message. The ring stores the command's former
# name, which hosts of every release omit from the event list.
DEFAULT_ROLLOUT_REASON = "stead rollout start"
STORED_ROLLOUT_REASON = "stead deploy start"

# Hosts of every release may replace a freeze that has this author. They never replace an operator's
# freeze.
REFRESH_FREEZE_AUTHOR = "Auto Scaling"


def is_default_rollout_reason(reason: str) -> bool:
    return reason in (DEFAULT_ROLLOUT_REASON, STORED_ROLLOUT_REASON, "stead deploy rollback")


def encode_rollout_reason(reason: str) -> str:
    return STORED_ROLLOUT_REASON if reason == DEFAULT_ROLLOUT_REASON else reason


def decode_rollout_reason(reason: str) -> str:
    return DEFAULT_ROLLOUT_REASON if reason == STORED_ROLLOUT_REASON else reason
