"""Render the plan files for a detected application.

Besides plan.toml, this generates default.toml, its schema and any hooks. It also collects the
findings, which tell the user what was detected or guessed and which key to change. The result of a
trial run, in which the program was started once in a sandbox, overrides the guesses. A finding that
is based on the trial run is marked as `seen`.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from builder.detect import workspace, writes
from builder.detect.application import (
    Application,
    Detected,
    Finding,
    Port,
    StartCommand,
    TrialResult,
)
from builder.detect.configuration import postgresql_image
from builder.detect.configuration.backing_services import (
    ServiceRequirement,
    collect_connections,
    detect_required_services,
    render_backup_comment,
    report_unpackaged_services,
)
from builder.detect.configuration.other_processes import OtherProcess
from builder.detect.configuration.service_entries import (
    render_assets,
    render_data,
    render_directory_comment,
    render_listen,
    render_static,
)
from builder.detect.configuration.settings import (
    Setting,
    build_settings,
    find_other_variables,
    render_default_toml,
    render_schema,
)
from builder.detect.configuration.start_script import format_command, render_script, render_setup
from builder.detect.configuration.toml_text import quote_lines, quote_string, render_entries
from builder.detect.configuration.variables import Variable
from builder.detect.docker_and_procfile import declared, hints
from builder.detect.monorepo.former_plan import GENERATED_HOOK_HEADER, FormerPlan
from builder.detect.omissions import (
    ask_about_compose,
    report_container_settings,
    report_omitted_processes,
    report_skipped_files,
)
from builder.detect.port import (
    FALLBACK_PORT,
    LISTENING_CODE,
    SHELL_PORT_VARIABLE,
    find_example_port,
    find_script_port,
)
from builder.detect.release import find_leading_migration
from builder.detect.servers import configure_server_port, enable_socket_activation
from builder.detect.writes import DATABASE_SUFFIXES, DataPath
from builder.plan.accepted_version import describe_requirement
from builder.plan.questions import Question
from hart.runtime.local_files import SQL_SERVERS

ENV_FILE_HINT = re.compile(r"\.env\b|\benv-|dotenv")
# The findings for these keys also become comments in the plan's [service] table.
SERVICE_KEYS = frozenset(
    {
        "[service] run",
        "[service] data",
        "[service] overlap",
        "default.toml: port",
        "[service.ready]",
        "[service.health]",
    }
)
TIMEOUT_FACTOR = 5  # The readiness timeout as a multiple of the startup time in the trial run.
DEFAULT_READY_TIMEOUT_S = 60
READY_TIMEOUT_MAX_S = 600  # A host that takes longer than this has some other problem.
EXPORTS = ("", "[exports]", 'port = "port"', 'exposes = ["port"]')
LOCAL_URL = "http://127.0.0.1:{{cfg.port}}"


class HealthCheck(NamedTuple):
    """A check of the `kind` "http" or "tcp". `file` is its source, or "" if it is a guess."""

    kind: str
    target: str
    file: str = ""


class GeneratedPlan(Struct, frozen=True, kw_only=True):
    """A generated plan: its files, keyed by path, and the findings that explain them.

    `lacks_lock_file` is true if the lock file is missing, so that every build needs the network. If
    the plan builds an ancestor of the application directory, `relative_root` is the relative path
    to that ancestor.
    """

    files: dict[str, str]
    findings: tuple[Finding, ...]
    lacks_lock_file: bool = False
    relative_root: str = ""
    start_source: str = ""  # The file from which the start command was guessed.
    questions: dict[str, Question] = {}


def render_plan(
    application: Application,
    detected: Detected,
    *,
    name: str,
    origin: str | None,
    trial: TrialResult | None = None,
    marker: str = "",
    other_processes: Sequence[OtherProcess] = (),
    former: FormerPlan | None = None,
) -> GeneratedPlan:
    """Generate the files of a plan.

    `trial` is the result of a trial run, which overrides any guesses. `marker` is a comment for the
    first line of the plan, which tells the first build how to regenerate it. `other_processes`
    lists the processes other than the main one. `former` is the existing plan that is being
    regenerated, if any, whose data paths are preserved.
    """
    # `start` is None if the package has no service.
    start, port = resolve_start_and_port(application, detected, trial)
    detected = replace(detected, environment=collect_environment(application, detected))
    data_path_entries = collect_data_paths(
        application, detected, start, other_processes, trial, former
    )
    if trial is not None and data_path_entries and trial.beside == "" and not trial.shares:
        trial = dataclasses.replace(
            trial, beside=None
        )  # Two instances with separate data prove nothing.
    linked_paths = choose_linked_paths(detected, data_path_entries)
    requirements: Sequence[ServiceRequirement] = ()
    if start is not None:
        unreachable_bind = trial.refused if trial else ""
        requirements = detect_required_services(
            application, detected.source_suffixes, unreachable_bind
        )
    missing_in_trial = trial.needs if trial is not None else ()
    settings, variables = build_configuration(
        application, detected, start, port, data_path_entries, requirements, missing_in_trial
    )
    if trial is not None and trial.listens:  # The trial run has shown what the program requires.
        variables = [replace(variable, is_required=False) for variable in variables]
    check = choose_health_check(application, detected, port, trial)

    findings = [Finding(what=detected.kind, file=detected.file)]
    if detected.workspace:
        findings.append(workspace.explain_workspace(detected.workspace, detected.lock_file))
    plan_findings = explain_plan(
        detected, name, start, port, check, data_path_entries, settings, requirements, trial
    )
    findings += plan_findings
    findings += [
        process.to_finding(format_command(process.start.command, name))
        for process in other_processes
    ]
    if start is not None:
        release = declared.find_release_command(application)
        findings += report_directory_and_release(detected, data_path_entries, linked_paths, release)
        findings += report_missing_settings(variables)
        findings += report_external_needs(application, requirements)
    findings += detected.findings
    findings += report_omitted_processes(application, {process.name for process in other_processes})
    findings += report_skipped_files(application)
    files = {
        "plan.toml": render_plan_toml(
            detected,
            name=name,
            origin=origin,
            start=start,
            port=port,
            check=check,
            settings=settings,
            data_path_entries=data_path_entries,
            linked_paths=linked_paths,
            marker=marker,
            comments=[finding.comment for finding in plan_findings if finding.key in SERVICE_KEYS],
            deadline_s=compute_ready_timeout(trial),
            overlap=trial is not None and trial.beside == "",
        )
    }

    connections = collect_connections(requirements) | dict(former.connections if former else {})
    for process in other_processes:
        table = process.render_table(render_script(process.start, [], name), connections)
        files["plan.toml"] += "".join(f"{line}\n" for line in table)
    files |= detected.files
    if start is not None:
        files["plan.toml"] += "\n".join(["", "[connections]", *render_entries(connections), ""])
        findings += report_container_settings(application, files["plan.toml"])
        files["default.toml"] = render_default_toml(settings, variables, requirements)
        files["config.schema.json"] = render_schema(settings, variables, requirements)
        if detected.pre_start_command is not None:
            hook = choose_release_hook(detected.pre_start_command, data_path_entries, requirements)
            advice = render_backup_comment(requirements) if hook == "hooks/release" else ""
            script = render_script(detected.pre_start_command, settings, name)
            files[hook] = f"{GENERATED_HOOK_HEADER}{advice}{script}\n"
        if "hooks/release" not in files and (migration := find_leading_migration(start)):
            script = render_script(migration, settings, name)
            files["hooks/release"] = f"{GENERATED_HOOK_HEADER}{script}\n"
            findings.append(report_release_hook(migration, name, "hooks/release"))
    files["plan.toml"] = application.compose.selection.add_to_plan(files["plan.toml"])
    relative_root = detected.workspace.path_to_root if detected.workspace else ""
    return GeneratedPlan(
        files=files,
        findings=tuple(findings),
        questions=dict(ask_about_compose(application, requirements, files["plan.toml"])),
        lacks_lock_file=bool(detected.lock_command),
        relative_root=relative_root,
        start_source=start.note.partition(":")[0] if start else "",
    )


def collect_environment(application: Application, detected: Detected) -> dict[str, str]:
    """Return the package's variables, including those that the Dockerfile's command expects."""
    variables: dict[str, str] = {}
    if detected.start and detected.start.file == hints.find_dockerfile(application):
        variables = declared.select_portable(declared.read_final_stage(application).environment)
    variables.update(detected.environment or {})
    if not detected.runtime:
        variables.update(detected.host_environment)
    return variables


def collect_data_paths(
    application: Application,
    detected: Detected,
    start: StartCommand | None,
    other_processes: Sequence[OtherProcess],
    trial: TrialResult | None,
    former: FormerPlan | None,
) -> Sequence[DataPath]:
    """Return the paths that the program writes, from its code, the trial run and the old plan."""
    paths: tuple[DataPath, ...] = ()
    if start is not None:
        starts = [start, detected.pre_start_command, *(other.start for other in other_processes)]
        commands = " ; ".join(entry.command for entry in starts if entry)
        paths = writes.find_written_paths(application, commands, *detected.source_suffixes)
    if trial is not None:
        paths = writes.merge_observed_paths(application, paths, trial.written)
    if former is not None and start is not None:
        paths = former.merge_data_paths(paths)
    return paths


def report_external_needs(
    application: Application, requirements: Sequence[ServiceRequirement]
) -> list[Finding]:
    """Return findings for the services that the package needs but doesn't contain."""
    image, file = postgresql_image.find_image(application), application.compose.path
    bound = {requirement.service.name for requirement in requirements}
    return [
        *map(report_required_service, requirements),
        *postgresql_image.report_variant(image, file, is_bound="postgresql" in bound),
        *report_unpackaged_services(application),
    ]


def resolve_start_and_port(
    application: Application, detected: Detected, trial: TrialResult | None
) -> tuple[StartCommand | None, Port | None]:
    """Return the program's final start command and port."""
    # Other processes get a port only if their command specifies one.
    is_web = application.process in {"", "web"}
    start = detected.start
    port = None
    if start is not None:
        start, port = configure_server_port(start, detected.port if is_web else None)
        if trial is not None and trial.arguments:
            start = replace(start, command=f"{start.command} {trial.arguments}")
        port = find_script_port(application, start.command) or port
        if port is None and SHELL_PORT_VARIABLE.search(start.command):
            port = Port(number=FALLBACK_PORT, variable="PORT")
        if is_web:
            port = port or find_example_port(application, *detected.source_suffixes)
    if trial is not None and trial.port is not None:
        port = trial.port
    elif is_web and start is not None:
        port = apply_exposed_port(application, port, detected.source_suffixes)
    if port is not None and port.number < 1024 and not port.fixed:
        # Services don't run as root, so they can't bind privileged ports. Port 80 becomes 8080,
        # and `asked` records the original number.
        port = dataclasses.replace(port, number=port.number + 8000, asked=port.number)
    if (
        start is not None
        and port is not None
        and port.option
        and not SHELL_PORT_VARIABLE.search(start.command)
    ):
        start = replace(start, command=f"{start.command} {port.option}")
    return start, port


def apply_exposed_port(
    application: Application, port: Port | None, suffixes: Sequence[str]
) -> Port | None:
    """Use the Dockerfile's port, unless the command or the code names another."""
    number = declared.read_exposed_port(application)
    if number is None or (port is not None and port.place):
        return port
    if port is None and not application.search(LISTENING_CODE, *suffixes):
        return None
    port = port or Port(number=number, variable="PORT")
    return dataclasses.replace(port, number=number, place=hints.find_dockerfile(application))


def build_configuration(
    application: Application,
    detected: Detected,
    start: StartCommand | None,
    port: Port | None,
    data_path_entries: Sequence[DataPath],
    requirements: Sequence[ServiceRequirement],
    missing_in_trial: Sequence[str],
) -> tuple[list[Setting], list[Variable]]:
    """Return the configuration settings and the variables to list in the [env] table.

    `missing_in_trial` names the variables whose absence made the program exit during the trial run.
    """
    data_variables = {entry.variable for entry in data_path_entries}
    settings = build_settings(
        application, start, port, [requirement.service.name for requirement in requirements]
    )
    settings = [
        setting
        for setting in settings
        if not setting.variable or setting.variable not in {*data_variables, *missing_in_trial}
    ]
    _, example = hints.read_env_example(application)
    provided = {
        *data_variables,
        *(detected.environment or {}),
        *(setting.variable for setting in settings),
        *example.values,
    }
    bound = {variable for requirement in requirements for variable in requirement.variables}
    variables = find_other_variables(
        application, detected.source_suffixes, provided, bound, missing_in_trial
    )
    return settings, variables


def choose_release_hook(
    pre_start: StartCommand,
    data_path_entries: Sequence[DataPath],
    requirements: Sequence[ServiceRequirement],
) -> str:
    """Return the path of the hook that should run the release command.

    The release hook runs once per release while the old one serves, which suits a shared database.
    The init hook runs on every host before each start. A database file is local to each host,
    including hosts that are added later, so a command that may prepare such a file belongs in the
    init hook.
    """
    if any(requirement.service.name in SQL_SERVERS for requirement in requirements):
        return "hooks/release"
    if any(entry.path.endswith(DATABASE_SUFFIXES) or entry.variable for entry in data_path_entries):
        return "hooks/init"
    is_inferred = not pre_start.file
    return "hooks/init" if data_path_entries and is_inferred else "hooks/release"


def compute_ready_timeout(trial: TrialResult | None) -> int:
    """Return a readiness timeout in seconds for a slow program, or 0 to use the default.

    The timeout leaves a margin for hosts that are busier than this one.
    """
    if trial is None:
        return 0
    timeout_s = min(round(trial.after_s * TIMEOUT_FACTOR), READY_TIMEOUT_MAX_S)
    return timeout_s if timeout_s > DEFAULT_READY_TIMEOUT_S else 0


def choose_linked_paths(
    detected: Detected, data_path_entries: Sequence[DataPath]
) -> tuple[str, ...] | None:
    """Return the paths to symlink into the data directory so that the program can run there.

    Return None if the program must run in its code directory. This is the case if it lists its
    working directory or writes to a directory that also contains packaged files.
    """
    data_paths = {entry.path for entry in data_path_entries if not entry.variable}
    if detected.lists_working_dir and (detected.runtime_files or data_paths):
        return None
    if detected.runtime_files is None or any(
        path.split("/")[0] in detected.runtime_files and path not in detected.runtime_files
        for path in data_paths
    ):
        return None
    return tuple(path for path in detected.runtime_files if path not in data_paths)


def report_directory_and_release(
    detected: Detected,
    data_path_entries: Sequence[DataPath],
    linked_paths: tuple[str, ...] | None,
    release: StartCommand | None,
) -> Iterator[Finding]:
    """Yield findings about the working directory and about an omitted release command."""
    if linked_paths is not None:
        yield Finding(
            what="runs in the service's data directory, so files written to relative paths persist",
            key="[service] run",
        )
    elif detected.source_suffixes and not data_path_entries:
        message = (
            "runs in its code directory and stores no files there: "
            "files written there are lost on update"
        )
        yield Finding(what=message, key="[service] run", guessed=True)
    if release is not None and detected.pre_start_command is None:
        message = (
            f"omits the release command {release.command}: the package does not include that "
            "program"
        )
        yield Finding(what=message, file=release.file, key="hooks/init", guessed=True)


def report_missing_settings(variables: Iterable[Variable]) -> Iterator[Finding]:
    """Yield a finding for the variables that the user has to configure manually."""
    missing = [variable for variable in variables if variable.is_required]
    if missing:
        message = (
            f"requires {', '.join(variable.name for variable in missing)} (not set): "
            "add the values to default.toml"
        )
        yield Finding(
            what=f"{message}, or configure the service before it starts",
            file=missing[0].location,
            key="default.toml: env",
        )


def report_required_service(requirement: ServiceRequirement) -> Finding:
    """Return the finding for a backing service that the plan binds to."""
    message = f"needs {requirement.service.title}"
    if requirement.variables:
        message += f": the {requirement.service.name} bind sets {', '.join(requirement.variables)}"
    return Finding(
        what=message,
        file=requirement.location,
        key="[connections]",
        guessed=not requirement.location,
    )


def choose_health_check(
    application: Application, detected: Detected, port: Port | None, trial: TrialResult | None
) -> HealthCheck | None:
    """Return the health check, or None if the program has no port."""
    if port is None:
        return None
    tcp_check = HealthCheck("tcp", "127.0.0.1:{{cfg.port}}")
    if trial is not None and trial.listens:
        return HealthCheck("http", f"{LOCAL_URL}{trial.health}") if trial.health else tcp_check
    if detected.health_path:
        return HealthCheck("http", f"{LOCAL_URL}{detected.health_path}")
    path, file = declared.find_health_path(application)
    return HealthCheck("http", f"{LOCAL_URL}{path}", file) if path else tcp_check


def explain_plan(
    detected: Detected,
    name: str,
    start: StartCommand | None,
    port: Port | None,
    check: HealthCheck | None,
    data_path_entries: Sequence[DataPath],
    settings: list[Setting],
    requirements: Sequence[ServiceRequirement],
    trial: TrialResult | None,
) -> list[Finding]:
    """Return the findings that explain the contents of the plan."""
    if start is None:
        return [
            Finding(
                what=(
                    "no server or long-running process was detected, so the package has no service"
                ),
                guessed=True,
                key="[service] run",
            )
        ]
    is_observed = trial is not None and not trial.problem
    findings = [report_runtime(detected.runtime)] if detected.runtime else []
    findings += [
        Finding(
            what=f"starts with {format_command(start.command, name)}",
            file=start.file or start.note,
            key="[service] run",
            guessed=not start.file,
            seen=trial is not None and trial.guess_index > 0,
        )
    ]
    for command, key in ((start, "[service] run"), (detected.pre_start_command, "hooks")):
        if command and command.removed_parts:
            findings.append(report_removed_parts(command, key))
    findings.append(report_port(port, trial))
    if check is not None:
        findings.append(report_health_check(check, is_observed=is_observed))
    if trial is not None and (conflict_reason := trial.beside) is not None:
        message = conflict_reason or "two instances can run concurrently on the same data"
        findings.append(Finding(what=message, key="[service] overlap", seen=True))
    if detected.pre_start_command is not None:
        hook = choose_release_hook(detected.pre_start_command, data_path_entries, requirements)
        findings.append(report_release_hook(detected.pre_start_command, name, hook))
    findings += report_data_paths(detected, data_path_entries, trial)
    if unset := [setting for setting in settings if setting.variable and setting.key != "port"]:
        keys = ", ".join(setting.key for setting in unset)
        message = f"reads {keys} (not set): add the values that you need"
        findings.append(Finding(what=message, file=unset[0].note, key="default.toml"))
    return findings + report_network_use(detected)


def report_release_hook(command: StartCommand, name: str, hook: str) -> Finding:
    """Return the finding that says when the release command runs."""
    when = "before each start" if hook == "hooks/init" else "once per release"
    return Finding(
        what=f"runs {format_command(command.command, name)} {when}",
        file=command.file or command.note,
        key=hook,
        guessed=not command.file,
    )


def report_data_paths(
    detected: Detected, data_path_entries: Sequence[DataPath], trial: TrialResult | None
) -> Iterator[Finding]:
    """Yield the findings that say where the program's data is stored."""
    if data_variables := ", ".join(entry.variable for entry in data_path_entries if entry.variable):
        yield Finding(
            what=f"stores data in the service's data directory, set through {data_variables}",
            guessed=True,
            key="[service] run",
        )
    fixed_paths = [entry for entry in data_path_entries if not entry.variable]
    if fixed_paths and choose_linked_paths(detected, data_path_entries) is None:
        message = (
            f"writes {', '.join(entry.path for entry in fixed_paths)}: "
            "stored in the service's data directory"
        )
        if seeded := ", ".join(entry.path for entry in fixed_paths if entry.has_initial_content):
            message += f"; {seeded} is copied there from the package on first start"
        yield Finding(
            what=message,
            key="[service] data",
            guessed=True,
            seen=trial is not None and bool(trial.written),
        )


def report_health_check(check: HealthCheck, *, is_observed: bool) -> Finding:
    kind, target, file = check
    if kind == "http":
        url_path = target.partition("}}")[2]  # The path follows {{cfg.port}}.
        description = f"is healthy if {url_path} responds"
    else:
        description = "is healthy if it accepts connections"
    return Finding(
        what=description, file=file, key="[service.health]", guessed=not file, seen=is_observed
    )


def report_network_use(detected: Detected) -> list[Finding]:
    """Return the findings that explain why the build needs network access."""
    findings: list[Finding] = []
    if detected.needs_network:
        message = "downloads dependencies on every build, without a lock file"
        findings.append(Finding(what=message, file=detected.file, key="[build] network"))
    if detected.lock_command:
        message = (
            "has no lock file, so each build uses the network; to create one: "
            f"{detected.lock_command}"
        )
        findings.append(Finding(what=message, key="[build] network"))
    return findings


def report_runtime(runtime: str) -> Finding:
    """Return the finding that describes the bundled interpreter."""
    _, name, *version = re.split("[:/]", runtime)
    accepted = describe_requirement(version[0]) if version else "same version as on this host"
    return Finding(
        what=f"bundles {name} ({accepted}), so hosts do not need it installed", key="[package] deps"
    )


def report_port(port: Port | None, trial: TrialResult | None) -> Finding:
    """Return the finding that describes the port and how to change it."""
    is_observed = trial is not None and not trial.problem
    if port is None:
        return Finding(
            what="does not listen on a port", guessed=True, key="[service.ready]", seen=is_observed
        )
    if port.fixed and not is_observed:
        return Finding(what=f"listens on port {port.number}", file=port.place, guessed=True)
    if port.fixed:
        message = (
            f"listens on hard-coded port {port.number}: read the PORT variable to make the port "
            "configurable"
        )
        return Finding(what=message, file=port.place, seen=is_observed)
    message = f"listens on port {port.number}"
    if privileged_port := port.asked:
        message += f" instead of {privileged_port}, because ports below 1024 require root"
    if trial is not None and trial.listens:
        message += f", {trial.after_s:g} s after starting"
    return Finding(
        what=message,
        file=port.place,
        key="default.toml: port",
        guessed=not port.place,
        seen=is_observed,
    )


def report_removed_parts(start: StartCommand, key: str) -> Finding:
    """Return the finding that lists the development-only parts removed from a command."""
    message = f"omits {', '.join(start.removed_parts)} (development only)"
    if ENV_FILE_HINT.search(" ".join(start.removed_parts)):
        message += "; move the variables from its env file to default.toml"
    return Finding(what=message, file=start.file, key=key, guessed=True)


def render_plan_toml(
    detected: Detected,
    *,
    name: str,
    origin: str | None,
    start: StartCommand | None,
    port: Port | None,
    check: HealthCheck | None,
    settings: list[Setting],
    data_path_entries: Sequence[DataPath],
    linked_paths: tuple[str, ...] | None,
    marker: str,
    comments: Sequence[str],
    deadline_s: int,
    overlap: bool = False,
) -> str:
    """Render plan.toml.

    `marker` is an optional first line, and `comments` explain the [service] table. `deadline_s` is
    the readiness timeout, or 0 for the default. `overlap` is true if two instances can run
    concurrently.
    """
    lines = [marker] if marker else []
    lines += render_package_table(detected, name, origin)
    lines += render_source_tables(detected)
    lines += ["", *render_build_table(detected), "", "[steps]"]
    if detected.build:
        lines.append(f"build = {quote_lines(detected.build)}")
    lines.append(f"install = {quote_lines(detected.install)}")
    if start is not None:
        lines += ["", "[service]", *comments]
        lines += render_directory_comment(detected, data_path_entries, linked_paths)
        lines += render_data(data_path_entries)
        command, supports_socket_activation = enable_socket_activation(start.command)
        # With socket activation, a TCP check would always pass.
        has_http_check = check is not None and check.kind == "http"
        if supports_socket_activation and has_http_check:
            start = replace(start, command=command)
            lines += render_listen(settings)
        if overlap and check is not None:
            lines.append("overlap = true  # start the new instance before stopping the old one")
        setup = render_setup(settings, data_path_entries, linked_paths)
        lines.append(f"setup = {quote_lines(setup)}")
        script = render_script(start, settings, name)
        lines.append(f"run = {quote_lines(script.splitlines())}")
    if check is not None:
        lines += render_check_tables(check, deadline_s)
    if port is not None and start is not None:
        lines += [*render_static(detected), *render_assets(detected), *EXPORTS]
    if detected.environment:
        lines += ["", "[environment.set]", *render_entries(detected.environment)]
    return "\n".join(lines) + "\n"


def render_check_tables(check: HealthCheck, deadline_s: int) -> list[str]:
    """Return the lines of the [service.ready] and [service.health] tables."""
    check_entry = f"{check.kind} = {quote_string(check.target)}"
    lines = ["", "[service.ready]", check_entry]
    if deadline_s:
        lines.append(f"deadline_s = {deadline_s}")
    return [*lines, "", "[service.health]", check_entry]


def render_package_table(detected: Detected, name: str, origin: str | None) -> list[str]:
    """Return the lines of the plan's [package] table."""
    table = {
        "name": name,
        "origin": origin,
        "version": re.sub(r"[^A-Za-z0-9._+~-]", "", detected.version) or "0.1.0",
        "description": " ".join(detected.description.split()),
        "deps": detected.deps,
        "build_deps": detected.toolchain.tools,
        "bin_dirs": detected.bin_dirs,
    }
    return ["[package]", *render_entries({key: value for key, value in table.items() if value})]


def render_source_tables(detected: Detected) -> list[str]:
    """Return the lines of the plan's [[source]] tables, for the application and its lock file."""
    lines = [
        "",
        "[[source]]",
        'folder = "."  # the application: all files that git does not ignore',
    ]
    if detected.lock_file:
        lines += ["", "[[source]]", f"lock = {quote_string(detected.lock_file)}"]
        if detected.lock_member:
            lines.append(f"member = {quote_string(detected.lock_member)}")
        if detected.lock_install_dir:
            lines.append(f"into = {quote_string(detected.lock_install_dir)}")
    return lines


def render_build_table(detected: Detected) -> list[str]:
    """Return the lines of the plan's [build] table."""
    network = "true" if detected.lock_command or detected.needs_network else "false"
    lines = ["[build]", f"network = {network}"]
    if detected.start is not None and detected.host_libraries:
        lines.append("host_libraries = true  # bundle the required shared libraries in the package")
    if detected.tool_caches:
        lines.append(f"cache = [{', '.join(map(quote_string, detected.tool_caches))}]")
    return [*lines, 'format = "stead"']
