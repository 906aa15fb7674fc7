"""The options of `stead svc load`, grouped by their section in the --help output.

`stead sup run IDENT` accepts the same options but hides them from its help.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import click

from hart.runtime.hook_timeouts import TIMED_HOOKS as HOOKS
from hart.runtime.resource_limits import normalize_amount
from steadlib.messages import from_plain
from supervisor.base.control.names import parse_service_name
from supervisor.cli.sections import (
    COMMON_SECTION,
    OTHER_SECTION,
    SECONDS,
    RequestSeconds,
    get_parameter_names,
    option_spec,
    with_options,
)
from supervisor.model.messages.service import LoadOptions

ROLLING_SECTION: Final = "Updates with --strategy rolling"
INTERVAL: Final = {**SECONDS, "type": RequestSeconds(min=0.1)}
POLICY_OPTIONS: Final = {
    ROLLING_SECTION: (
        option_spec(
            "--max-unavailable",
            metavar="N|N%",
            help="Maximum number of members that may be unavailable at once [default: 1].",
        ),
        option_spec(
            "--canary",
            metavar="N",
            help="Number of canary members to update before the rest [default: 0].",
        ),
        option_spec(
            "--min-healthy-time",
            metavar="DURATION",
            help=(
                "How long a member must stay healthy before the next one is updated [default: 10s]."
            ),
        ),
        option_spec(
            "--count-warm-up/--no-count-warm-up",
            default=None,
            help="Count the warm-up toward --min-healthy-time [default: no].",
        ),
        option_spec(
            "--traffic-check",
            type=click.Choice(["off", "errors", "latency"]),
            help=(
                "Shift the reverse proxy's requests to each new instance in steps, and roll back "
                "if it fails clearly more often. latency also rolls back a clearly slower instance "
                "[default: off]."
            ),
        ),
        option_spec(
            "--error-counter",
            metavar="NAME@PORT[/PATH]",
            help=(
                "Prometheus counter of the service. Roll back if it grows clearly faster after the "
                "update; '' to clear [default: none]."
            ),
        ),
        option_spec(
            "--deadline",
            metavar="DURATION",
            help="Time limit for updating one member [default: 5m].",
        ),
        option_spec(
            "--progress-deadline",
            metavar="DURATION",
            help="Halt a rollout that makes no progress for DURATION [default: 10m].",
        ),
        option_spec(
            "--failure-budget",
            metavar="N",
            help="Number of members that may fail before the rollout is rolled back [default: 0].",
        ),
        option_spec(
            "--auto-rollback/--no-auto-rollback",
            default=None,
            help=(
                "On failure, roll back automatically or halt until an operator intervenes "
                "[default: roll back]."
            ),
        ),
        option_spec(
            "--window",
            "windows",
            multiple=True,
            metavar="TEXT",
            help=(
                'Time window in which updates may start, such as "mon-fri 09:00-17:00 UTC"; '
                "may be repeated, '' to clear [default: any time]."
            ),
        ),
        option_spec(
            "--alarm",
            "alarms",
            multiple=True,
            metavar="NAME",
            help=(
                "CloudWatch alarm to watch. While it is in ALARM, updates are delayed; if it fires "
                "during a rollout, the rollout is rolled back. May be repeated, '' to clear "
                "[default: none]."
            ),
        ),
        option_spec(
            "--absent",
            metavar="TEXT",
            help=(
                'How to handle unreachable hosts: "wait", or a rule such as "skip-after 10m up to '
                '10%" [default: wait].'
            ),
        ),
        option_spec(
            "--approve/--no-approve",
            default=None,
            help=(
                "Require `stead rollout start` before a new release in the channel is rolled out "
                "[default: no]."
            ),
        ),
    )
}
LOAD_OPTIONS: Final = {
    COMMON_SECTION: (
        option_spec(
            "--bind",
            "binds",
            multiple=True,
            metavar="NAME:SERVICE.GROUP",
            help="Connect the package's bind NAME to a service group; may be repeated.",
        ),
        option_spec(
            "-s",
            "--strategy",
            type=click.Choice(["none", "at-once", "rolling"]),
            help=(
                "Update strategy. none: update manually; at-once: each host updates as soon as the "
                "channel has a new release; rolling: update the group in health-checked batches. "
                "at-once and rolling roll back automatically [default: none]."
            ),
        ),
        option_spec(
            "--channel",
            metavar="CHANNEL",
            help="Install and update from this channel [default: stable].",
        ),
        # This option is never hidden, because `sup run` also uses it without IDENT.
        option_spec(
            "-u", "--url", metavar="URL", help="Depot URL [default: STEAD_DEPOT_URL].", hidden=False
        ),
        option_spec(
            "--name",
            metavar="NAME",
            help=(
                "Service name, for running one package as several services [default: "
                "the package name]."
            ),
        ),
        option_spec(
            "--group",
            metavar="GROUP",
            help="Service group. Members of a group share their configuration [default: default].",
        ),
        option_spec(
            "--share-data/--no-share-data",
            default=None,
            help=(
                "With --name, allow writes to another service's data directory that the package's "
                "symlinks point to [default: no]."
            ),
        ),
    ),
    "Start and stop": (
        option_spec(
            "--binding-mode",
            type=click.Choice(["strict", "relaxed"]),
            help=(
                "strict: start once every bind has a ready member; relaxed: "
                "start immediately [default: strict]."
            ),
        ),
        option_spec(
            "--after",
            multiple=True,
            metavar="SERVICE",
            help="Start after SERVICE on this host; may be repeated, '' to clear [default: none].",
        ),
        option_spec(
            "--requires-ready",
            multiple=True,
            metavar="SERVICE",
            help=(
                "Wait until SERVICE on this host is ready before starting; "
                "may be repeated, '' to clear [default: none]."
            ),
        ),
        option_spec(
            "-t",
            "--topology",
            type=click.Choice(["standalone", "leader"]),
            help=(
                "standalone: all members are equal; leader: the members elect a leader, which "
                "holds a lease [default: standalone]."
            ),
        ),
        option_spec(
            "--drain",
            "drain_s",
            **SECONDS,
            help=(
                "Time to drain connections before the stop signal is sent [default: "
                "from the plan, or until the other hosts are notified]."
            ),
        ),
        option_spec(
            "--warm-up",
            "warm_up_s",
            **SECONDS,
            help=(
                "Time that the old instance keeps serving requests after the new instance is ready "
                "[default: 10 for a service with domains, otherwise 0]."
            ),
        ),
        option_spec(
            "--wait-for-memory/--no-wait-for-memory",
            default=None,
            help=(
                "If there is not enough memory to run the old and new instances side by side, "
                "delay the update instead of causing downtime [default: no]."
            ),
        ),
        option_spec(
            "--shutdown-timeout",
            "shutdown_timeout_s",
            **SECONDS,
            help="Time between the stop signal and SIGKILL [default: from the plan, or 8].",
        ),
    ),
    "Load balancers": (
        option_spec(
            "--load-balancer",
            "load_balancers",
            multiple=True,
            metavar="KIND:NAME[,KEY=VALUE]",
            help=(
                "Load balancer to register the service with when it is ready, and to drain it from "
                "before it stops, such as aws-target-group:web,port=8080; "
                "may be repeated, '' to clear [default: none]."
            ),
        ),
    ),
    "Health and hooks": (
        option_spec(
            "--health-check-interval",
            "health_check_interval_s",
            **INTERVAL,
            help="Time between health checks [default: from the plan, or 30].",
        ),
        option_spec(
            "--restart-after",
            type=click.IntRange(min=0),
            metavar="N",
            help=(
                "Restart the service after N consecutive failed health checks, one group member at "
                "a time; 0 disables this [default: from the plan, or 0]."
            ),
        ),
        option_spec(
            "--hook-timeout",
            "hook_timeouts",
            multiple=True,
            metavar="HOOK=SECONDS",
            help=(
                "Timeout for a hook, such as init=3600. Use 0 for no limit, or HOOK= to reset; may "
                "be repeated [default: from the plan; init has no limit]. HOOK is one of: "
                f"{' '.join(HOOKS)}."
            ),
        ),
    ),
    "Additional processes": (
        option_spec(
            "--instances",
            multiple=True,
            metavar="PROCESS=N",
            help=(
                "Number of instances of a process on this host, such as worker=3. "
                "Use PROCESS= to reset; may be repeated [default: from the plan]."
            ),
        ),
        option_spec(
            "--run-on",
            multiple=True,
            metavar="PROCESS=HOST,HOST",
            help=(
                "Run a process or job only on these hosts, given as names or member IDs. "
                "Use PROCESS= to reset; may be repeated [default: all hosts]."
            ),
        ),
        option_spec(
            "--jobs",
            type=click.Choice(["each-host", "once"]),
            help=(
                "each-host: every member runs the scheduled jobs; once: one reachable member runs "
                "them for the group [default: each-host]."
            ),
        ),
    ),
    "Isolation": (
        option_spec(
            "--isolate/--no-isolate",
            default=None,
            help=(
                "Run the service as its own user, with a private view of the host and closed ports "
                "[default: no]."
            ),
        ),
        option_spec(
            "--publish",
            multiple=True,
            metavar="[PORT=]SOURCE",
            help=(
                "Open the ports of an isolated service to SOURCE: any, an address, a CIDR block or "
                "SERVICE.GROUP. Use '' to clear; may be repeated [default: only binds and routes]."
            ),
        ),
        option_spec(
            "--aws-role",
            metavar="ARN",
            help=(
                "IAM role whose credentials only this service receives. Requires --isolate. "
                "Use '' to remove the role [default: none]."
            ),
        ),
    ),
    "Limits": (
        option_spec(
            "--limit",
            "limits",
            multiple=True,
            metavar="NAME=AMOUNT",
            help=(
                "Resource limit, such as memory=512MiB, cpu=1.5, pids=200, nofile=4096 or core=0. "
                "Use NAME= to reset; may be repeated [default: from the plan, or pids=8192 core=0]."
            ),
        ),
        option_spec(
            "--new-privileges/--no-new-privileges",
            default=None,
            help=(
                "Allow the service's processes to gain privileges, for example with sudo [default: "
                "from the plan, or no]."
            ),
        ),
    ),
    "Jobs (packages that run to completion)": (
        option_spec(
            "--every",
            metavar="DURATION",
            help=(
                "Run as a job at this interval, such as 15m or 1h30m. "
                "Use '' to run as a service again [default: run as a service]."
            ),
        ),
        option_spec(
            "--cron",
            metavar="EXPRESSION",
            help=(
                'Run as a job on this cron schedule, such as "0 3 * * *" [default: '
                "run as a service]."
            ),
        ),
        option_spec(
            "--time-zone", metavar="ZONE", help="Time zone of the cron expression [default: UTC]."
        ),
        option_spec(
            "--overlap",
            type=click.Choice(["skip", "queue", "replace"]),
            help=(
                "What to do if a run is due while the previous run is still active [default: skip]."
            ),
        ),
        option_spec(
            "--jitter",
            metavar="DURATION",
            help="Delay each run by a random time of up to DURATION [default: 0s].",
        ),
        option_spec(
            "--run-timeout",
            "run_timeout_s",
            **INTERVAL,
            help="Time limit for each run [default: no limit].",
        ),
    ),
    ROLLING_SECTION: (
        option_spec(
            "--update-condition",
            "condition",
            type=click.Choice(["latest", "track-channel"]),
            help=(
                "latest: update only to newer releases; track-channel: also follow the channel to "
                "older releases. Applies to at-once too [default: latest]."
            ),
        ),
        *POLICY_OPTIONS[ROLLING_SECTION],
    ),
    OTHER_SECTION: (
        option_spec(
            "--config-from",
            type=click.Path(exists=True, file_okay=False, resolve_path=True),
            help=(
                "Load hooks and config templates from this directory, for development [default: "
                "from the package]."
            ),
        ),
    ),
}
load_options = with_options(LOAD_OPTIONS)
hidden_load_options = with_options(LOAD_OPTIONS, hidden=True)
policy_options = with_options(POLICY_OPTIONS)


def build_request_fields(parameters: Mapping[str, object]) -> dict[str, Any]:
    """Return the parameters that the user set, nesting the update policy under `policy`."""
    fields = {
        key: list(value) if isinstance(value, tuple) else value
        for key, value in parameters.items()
        if value not in (None, ())
    }
    policy = {key: fields.pop(key) for key in get_parameter_names(POLICY_OPTIONS) & fields.keys()}
    return {**fields, "policy": policy} if policy else fields


def read_load_options(parameters: Mapping[str, object]) -> LoadOptions:
    """Convert Click's parsed parameters to LoadOptions, normalizing Habitat-style names."""
    options = from_plain(build_request_fields(parameters), LoadOptions, thing="the command line")
    for names in filter(None, (options.after, options.requires_ready)):
        # Reduce NAME.GROUP to NAME. An empty name, which clears the list, is kept.
        names[:] = [parse_service_name(name)[0] if name else name for name in names]
    if options.binds:
        options.binds = [bind.partition("@")[0] for bind in options.binds]  # Drop the organization.
    if options.limits:
        limits = (limit.partition("=") for limit in options.limits)
        options.limits = [
            name + equals + normalize_amount(name, value) for name, equals, value in limits
        ]
    return options
