"""Apply and export a host file, which describes one host in TOML.

`apply` prints its plan and validates it before making changes. Each step sends the same request as
`svc load`, `config apply`, `svc start`, `svc stop` or `svc unload`. If a step fails, the command
stops and lists the completed and remaining steps. Running it again resumes at the failed step.

`export` includes secrets only when it writes to a file, which gets mode 0600, or when
`--with-secrets` is given. Such an export is a backup (see the `backup` package).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from hart.toml import dumps, loads
from steadlib.cli.console import (
    format_config_value,
    format_value,
    say,
    show_json,
    show_lines,
    show_toml,
    warn,
)
from steadlib.cli.questions import confirm_steps
from steadlib.errors import EXIT_DIFFERS, ConflictError, SteadError, UnavailableError
from steadlib.files import write_atomic
from supervisor.base.control.messages import Request
from supervisor.cli.backup import transfer
from supervisor.cli.backup.this_host import LOCAL_KINDS
from supervisor.cli.backup.transfer import restore
from supervisor.client.sending import require_supported_supervisor, send
from supervisor.model.groups.config_diff import values_equal
from supervisor.model.host_file.entries import describe_entries
from supervisor.model.host_file.host_plan import (
    AppliedConfig,
    CurrentHost,
    DesiredHost,
    HostAction,
    HostPlan,
    HostStep,
    build_plan,
    depends_on_ring,
    keep_group_config,
    render_host_file,
)
from supervisor.model.messages.config import ApplyConfig, ConfigResult
from supervisor.model.messages.config_view import KeyChange
from supervisor.model.messages.deploy import ListRollouts
from supervisor.model.messages.host_file import CheckSpec, GetHostState
from supervisor.model.messages.service import (
    AwaitOutcome,
    LoadSpec,
    StartService,
    StateChange,
    StopService,
    UnloadService,
)
from supervisor.model.messages.supervisor import GetSupervisorStatus
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec


def apply_host_file(
    desired: DesiredHost,
    file: str,
    root: str | None,
    wait_s: float | None,
    *,
    dry_run: bool,
    yes: bool,
    prune: bool,
    as_json: bool,
    keep_config: bool,
    check: Callable[[CurrentHost], None],
) -> int:
    """Configure this host to match a file, and return the exit code.

    `check` may refuse the file before anything changes.
    """
    can_prompt = not (yes or as_json or file == "-")
    confirm = confirm_steps if can_prompt else skip_confirmation
    current_state = fetch_initial_state(
        root, desired, file, skip_confirmation if dry_run else confirm, may_restore=not dry_run
    )
    check(current_state)
    notes: list[str] = []
    if keep_config:
        desired, notes = keep_group_config(desired, current_state)
    host_plan = build_plan(desired, current_state, prune=prune)
    host_plan = replace(host_plan, notes=(*notes, *host_plan.notes))
    if not as_json:
        show_plan(host_plan)
    for note in host_plan.notes:
        warn(note)
    # Restore the local entries first, because installing packages requires the restored keys. The
    # user confirms the whole plan once, before the first change.
    local_plan, remaining_plan = split_local_steps(host_plan)
    if local_plan.steps and not dry_run:
        confirm(len(host_plan.steps))
        confirm = skip_confirmation
        apply_plan(root, local_plan, file)
    validate_and_install(root, desired, remaining_plan, dry_run=dry_run)
    result = {
        "steps": [step.to_json_row() for step in host_plan.steps],
        "untouched": list(host_plan.unlisted_services),
        "notes": list(host_plan.notes),
    }
    if dry_run:
        if as_json:
            show_json({**result, "applied": False})
        return EXIT_DIFFERS if host_plan.steps else 0
    confirm(len(remaining_plan.steps))
    # The configuration of a group without members is judged by the start of its service.
    rows = send(root, ListRollouts()).groups if wait_s else []
    running_groups = {row.group for row in rows if row.members}
    versions = apply_plan(root, remaining_plan, file)
    if wait_s:
        groups = sorted(running_groups.intersection(map(str, desired.config)))
        configs = {group: versions.get(group) for group in groups}
        await_outcome(root, desired, remaining_plan, configs, wait_s)
    if as_json:
        show_json({**result, "applied": True})
    elif host_plan.steps:
        say(f"done: {len(host_plan.steps)} steps" if len(host_plan.steps) > 1 else "done")
    return 0


def fetch_host_state(root: str | None, *, await_ring: bool = False) -> CurrentHost:
    """Fetch the host's current state, and warn about unreadable spec files."""
    state = send(root, GetHostState(await_ring=await_ring))
    for name, error in state.complaints.items():
        warn(f"{name}: {error}")
    config = {}
    for name, group_config in state.config.items():
        table = (
            loads(group_config.text, thing=f"configuration of {name}")
            if group_config.text is not None
            else None
        )
        config[ServiceGroup.parse(name)] = AppliedConfig(
            version=group_config.version,
            table=table,
            secret_keys=frozenset(group_config.secrets),
            declared_keys=frozenset(group_config.declared),
            has_local_service=group_config.known,
            has_schema=group_config.schema,
        )
    services = {
        name: ServiceSpec.parse(text, thing=f"service {name}")
        for name, text in state.services.items()
    }
    return CurrentHost(services=services, config=config)


def format_changes(changes: Iterable[KeyChange]) -> Iterator[str]:
    for change in changes:
        old_value = format_value(format_config_value(change.before))
        new_value = format_value(format_config_value(change.after))
        yield f"    {change.key}: {old_value} → {new_value}"


def show_plan(host_plan: HostPlan) -> None:
    """Print each step of the plan, followed by the changes that it makes."""
    symbols = {"restore": "+", "load": "+", "unload": "-"}
    for step in host_plan.steps:
        symbol = symbols.get(step.action, "~")
        headline = f"{symbol} {step.action} {step.subject}: {format_value(step.reason)}"
        show_lines([headline, *format_changes(step.changes)])
    for name in host_plan.unlisted_services:
        say(f"{name} is not in the file: unchanged; --prune would unload it")
    if not host_plan.steps:
        say("nothing to do: the host matches the file")


def fetch_initial_state(
    root: str | None,
    desired: DesiredHost,
    file: str,
    confirm: Callable[[int], None],
    *,
    may_restore: bool,
) -> CurrentHost:
    """Return the host's current state, including backup entries if the file contains any.

    If no supervisor is running, restore the entries that it needs in order to start (provided that
    `may_restore` is true), and re-raise the UnavailableError.
    """
    try:
        send(root, GetSupervisorStatus())
    except UnavailableError as error:
        if desired.entries and may_restore:
            transfer.restore_without_supervisor(root, desired.entries, file, error, confirm)
        raise
    state = fetch_host_state(root, await_ring=depends_on_ring(desired))
    if not desired.entries:
        return state
    return replace(state, entries=transfer.read_current_entries(root, desired.entries))


def split_local_steps(host_plan: HostPlan) -> tuple[HostPlan, HostPlan]:
    """Split a plan into the steps that restore local files and users, and the other steps."""
    local_steps = [
        step
        for step in host_plan.steps
        if step.restoration is not None and step.restoration.entry_id.kind in LOCAL_KINDS
    ]
    other_steps = tuple(step for step in host_plan.steps if step not in local_steps)
    return replace(host_plan, steps=tuple(local_steps)), replace(host_plan, steps=other_steps)


def skip_confirmation(_: int) -> None:
    """Do nothing. This replaces `confirm_steps` when no confirmation is needed."""


def build_request(step: HostStep) -> Request[Any]:
    """Build the request for a step that changes a service."""
    if step.spec is not None:
        return LoadSpec(spec=step.spec.render(), release=step.release)
    request_classes: dict[HostAction, type[StateChange]] = {
        HostAction.START: StartService,
        HostAction.STOP: StopService,
        HostAction.UNLOAD: UnloadService,
    }
    return request_classes[step.action](name=step.subject, wait_s=0)


def build_config_request(step: HostStep, *, dry_run: bool = False) -> ApplyConfig:
    assert step.config_table is not None
    body = dumps(step.config_table).encode()
    return ApplyConfig(
        group=step.subject,
        body=body,
        replace=True,
        expected_version=step.expected_version,
        operator_reason="stead apply",
        wait_s=0,
        dry_run=dry_run,
    )


def configure(root: str | None, step: HostStep, *, dry_run: bool = False) -> ConfigResult:
    """Apply a configuration. It is no conflict if another host has just applied the same one."""
    try:
        return send(root, build_config_request(step, dry_run=dry_run))
    except ConflictError:
        current = fetch_host_state(root).config.get(ServiceGroup.parse(step.subject))
        if current is None or not values_equal(current.table, step.config_table):
            raise
    repetition = replace(step, config_table=current.table, expected_version=current.version)
    return send(root, build_config_request(repetition, dry_run=dry_run))


def validate_and_install(
    root: str | None, desired: DesiredHost, host_plan: HostPlan, *, dry_run: bool
) -> None:
    """Validate all steps and install missing packages, before anything changes.

    A new configuration is validated together with its service if the plan loads or changes that
    service, and otherwise in a dry run.
    """
    configs = {
        step.subject: build_config_request(step).body
        for step in host_plan.steps
        if step.action is HostAction.CONFIGURE
    }
    specs = [step.spec for step in host_plan.steps if step.spec is not None]
    require_supported_supervisor(root)
    loaded_groups = {str(spec.service_group) for spec in specs}
    for step in host_plan.steps:
        if step.spec is not None:
            config = configs.get(str(step.spec.service_group))
            checked = send(
                root,
                CheckSpec(
                    spec=step.spec.render(), release=step.release, config=config, dry_run=dry_run
                ),
            )
            if checked.release is None and dry_run:
                wanted_release = checked.wanted or step.spec.ident
                say(
                    f"{step.subject}: {wanted_release} would be installed from channel "
                    f"{step.spec.channel}; not validated yet"
                )
        elif step.action is HostAction.CONFIGURE and step.subject not in loaded_groups:
            for effect in configure(root, step, dry_run=True).effects:
                say(f"{effect.service}: {effect.effect}: {effect.reason}")


def apply_plan(root: str | None, host_plan: HostPlan, file: str = "") -> dict[str, int]:
    """Execute the steps of a plan, and return the new configuration version of each group.

    The first failure raises an error that lists the completed and remaining steps. `file` is used
    to suggest the command that resumes the plan.
    """
    versions = {}
    for index, step in enumerate(host_plan.steps):
        try:
            if step.restoration is not None:
                restore(root, step.restoration)
            elif step.config_table is not None:
                versions[step.subject] = configure(root, step).version
            else:
                send(root, build_request(step))
        except SteadError as error:
            labels = [f"{other.action} {other.subject}" for other in host_plan.steps]
            done = labels[:index]
            failed = labels[index]
            remaining = labels[index + 1 :]
            say(f"done: {', '.join(done) or 'nothing'}")
            not_done = f"; not done: {', '.join(remaining)}" if remaining else ""
            say(f"failed: {failed}{not_done}")
            error.data |= {"done": done, "failed": failed, "not_done": remaining}
            if file:
                resume_hint = f"run stead apply {file} to resume"
                error.next = f"{error.next}; then {resume_hint}" if error.next else resume_hint
            raise
        # The supervisor reports loads and changes itself.
        if str(step.action) not in ("load", "change"):
            say(f"{step.action} {step.subject}")
    return versions


def await_outcome(
    root: str | None,
    desired: DesiredHost,
    host_plan: HostPlan,
    configs: Mapping[str, int | None],
    wait_s: float,
) -> None:
    """Wait for the outcome of an executed plan. `configs` has the meaning of `AwaitOutcome`'s."""
    names = sorted(name for name, spec in desired.services.items() if spec.should_run)
    loaded = [
        step.subject
        for step in host_plan.steps
        if step.spec is not None or step.action is HostAction.START
    ]
    send(root, AwaitOutcome(services=names, loaded=loaded, configs={**configs}, wait_s=wait_s))


def export_host(root: str | None, output: str | None, *, with_secrets: bool, as_json: bool) -> None:
    is_backup = with_secrets or output is not None
    groups, entries = transfer.collect_backup(root, include_values=is_backup)
    state = replace(fetch_host_state(root), entries=entries, groups_to_back_up=groups)
    text, omitted = render_host_file(state, secrets=is_backup)
    if output is not None:
        write_atomic(Path(output), text.encode(), mode=0o600)
        say(f"wrote {output} (readable only by you)")
    elif as_json:
        show_json(loads(text, thing="export", limit=len(text)))
    else:
        show_toml(text)
    if omitted:
        warn(
            f"omitted secrets, which stead apply leaves unchanged: {', '.join(omitted)}; "
            "use --with-secrets or --output FILE to include them"
        )
    if state.entries.values and not is_backup:
        warn(
            f"also omitted: {describe_entries(state.entries.values)}; "
            "use --output FILE to include them"
        )
    for entry_id, reason in state.entries.read_errors.items():
        warn(f"{entry_id} is not included: {reason}")
