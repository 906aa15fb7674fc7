"""Report what an application declares but its native plan lacks."""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Collection, Iterator

from builder.detect.application import Application, Finding
from builder.detect.compose_file import ComposeFile, Service
from builder.detect.compose_selection import is_default
from builder.detect.configuration.backing_services import (
    CLIENTS,
    UNPACKAGED_SERVICES,
    ServiceRequirement,
)
from builder.detect.configuration.start_script import DATA_DIR
from builder.detect.configuration.variables import SYSTEM_VARIABLE
from builder.detect.docker_and_procfile import compose_roles, declared, hints
from builder.detect.file_names import find_misnamed_files, is_for_production
from builder.detect.runtime_version import report_unknown_versions
from builder.plan.private_names import EXAMPLE_WORD
from builder.plan.questions import Question
from hart.config.secret_names import DEVELOPMENT, is_secret
from steadlib.listing import summarize_names

LISTED_ITEMS_MAX = 3  # The maximum number of names or line numbers in one message.


def report_omitted_processes(
    application: Application, included: Collection[str] = ()
) -> Iterator[Finding]:
    """Yield a finding for each declared process, except for those that are `included`."""
    names = list(declared.read_processes(application))
    file, advice = "Procfile", "to create a separate plan: stead plan init --process {}"
    if not names:
        names = [service.name for service in compose_roles.assign_roles(application).processes]
        file, advice = application.compose.path, "to run it, add [process.{}]"
    main = declared.select_process(application)
    for name in names:
        if name not in {"release", main, *application.planned_processes, *included}:
            message = f"process {name} is not part of this plan; {advice.format(name)}"
            yield Finding(what=message, file=file, skipped=True)


def _list_assigned(plan_text: str) -> set[str]:
    return set(re.findall(r"\b(\w+) ?=", plan_text))


def report_container_settings(application: Application, plan_text: str) -> Iterator[Finding]:
    """Yield findings for the containers' steps, variables and volumes that a plan omits."""
    stage = declared.read_final_stage(application)
    dockerfile = hints.find_dockerfile(application)
    if stage.has_run_steps:
        message = "the RUN steps: add any program that they install, as conda:NAME"
        yield Finding(what=message, file=dockerfile, key="[package] deps", skipped=True)
    roles = compose_roles.assign_roles(application)
    services = list(filter(None, (roles.main, *roles.release, *roles.processes)))
    assigned = _list_assigned(plan_text)
    external = declared.find_external_volumes(application)
    for file, variables, volumes in (
        (dockerfile, list(stage.environment), stage.volumes),
        (
            application.compose.path,
            [name for service in services for name in (*service.environment, *service.env_files)],
            [
                mount.target
                for service in services
                for mount in service.volumes
                if mount.source != "."
            ],
        ),
    ):
        if names := sorted(
            name for name in set(variables) - assigned if not SYSTEM_VARIABLE.fullmatch(name)
        ):
            message = f"the container's variables {', '.join(names)}: set those that you need"
            yield Finding(what=message, file=file, key="default.toml: env", skipped=True)
        for volume in dict.fromkeys(map(posixpath.normpath, volumes)):
            is_external = volume in external or shlex.quote(volume) != volume
            if is_external and f"{DATA_DIR}/{posixpath.basename(volume)}" not in plan_text:
                message = (
                    f"the volume {volume}: its data is kept only if the program "
                    f"stores it in {DATA_DIR}"
                )
                yield Finding(what=message, file=file, key="[service] run", skipped=True)


def report_skipped_files(application: Application) -> Iterator[Finding]:
    """Yield findings for the files and lines that detection skipped."""
    yield from hints.list_unread(application)
    yield from report_unknown_versions(application)
    for name, correct_name in find_misnamed_files(application.files).items():
        yield Finding(
            what=f"{name} is ignored because it must be named {correct_name}", skipped=True
        )
    file, example = hints.read_env_example(application)
    if skipped_lines := example.invalid_lines:  # These are line numbers.
        lines = ", ".join(map(str, skipped_lines[:LISTED_ITEMS_MAX]))
        if len(skipped_lines) > LISTED_ITEMS_MAX:
            lines += ", …"
        yield Finding(
            what=f"lines that are not variable assignments: {lines}", file=file, skipped=True
        )
    for cause in dict.fromkeys(application.skip_reasons.values()):
        names = [name for name, reason in application.skip_reasons.items() if reason == cause]
        listing = summarize_names(names, limit=LISTED_ITEMS_MAX)
        yield Finding(
            what=f"source files not scanned for ports and data paths ({cause}): {listing}",
            skipped=True,
        )


def format_set_command(names: Collection[str]) -> str:
    """Return the commands that set variables. Standard input can provide only one secret."""
    keys = [name if name.isupper() else f"env.{name}" for name in names]
    plain = " ".join(f"{key}=VALUE" for key in keys if not is_secret(key))
    return "\n".join(f"stead set {words}" for words in (plain, *filter(is_secret, keys)) if words)


def list_development_switches(service: Service) -> list[str]:
    """Return the variables with which Compose selects a development mode. No plan copies them."""
    return [
        name
        for name, value in (service.environment | service.samples).items()
        if DEVELOPMENT.fullmatch(f"{name}={value}") and not name.startswith(("COMPOSE_", "DOCKER_"))
    ]


def ask_about_variables(names: list[str]) -> tuple[str, Question]:
    problem = f"no production value is declared for {', '.join(names)}"
    return "variables", Question(problem, format_set_command(names), names, per_environment=True)


def ask_about_file(file: str, names: Collection[str]) -> tuple[str, Question]:
    problem = f"{file} is not deployed" + (
        f", so these are unset: {', '.join(names)}" if names else ""
    )
    name = posixpath.basename(file)
    if EXAMPLE_WORD.search(name):
        file = ".env.production"
    advice = f"put the production values that you need into {file}, keep it out of Git, and run:\n"
    advice += f"stead set --from {file}"
    question = Question(problem, advice, [file], per_environment=True, variables=list(names))
    return f"env_file.{name.lstrip('.')}", question


def ask_about_service(service: Service, main: Service) -> tuple[str, Question]:
    address = re.compile(rf"(?:^|//|@){re.escape(service.name)}(?:[:/]|$)")
    values = main.environment | main.samples
    names = [
        name
        for name, value in values.items()
        if address.search(value) and not name.startswith("DOCKER_")
    ]
    advice = "if the application needs it, run it as a separate project or elsewhere"
    advice += f", and set its address:\n{format_set_command(names)}" if names else "; then accept"
    problem = f"{service.name} has another image or user, so it is not deployed"
    return f"service.{service.name}", Question(problem, advice, names, per_environment=bool(names))


def ask_about_unreadable(file: str, cause: object) -> tuple[str, Question]:
    advice = "correct the file, delete habitat/, and deploy again"
    return file, Question(f"the file cannot be read: {cause}", advice)


def ask_about_selection(file: ComposeFile) -> Iterator[tuple[str, Question]]:
    """Ask whether the right Compose files were merged, if another choice is plausible."""
    if not file.doubt:
        return
    paths = file.selection.paths
    example = sorted([*paths, *file.rivals[:1]], key=lambda path: not is_default(path))
    if not file.rivals:
        example = list(paths[-1:] if is_for_production(paths[-1]) else paths[:1])
    advice = (
        "if that is right, accept; otherwise delete habitat/, and name the files, as in:\n"
        f"COMPOSE_FILE={shlex.quote(':'.join(example))} stead plan init"
    )
    yield "compose", Question(f"the plan follows {' and '.join(paths)}, but {file.doubt}", advice)


def ask_about_compose(
    application: Application, requirements: Collection[ServiceRequirement], plan_text: str
) -> Iterator[tuple[str, Question]]:
    """Yield the questions of a native plan."""
    compose = application.compose
    if compose.unread:
        yield ask_about_unreadable(compose.path, compose.unread[0])
    yield from ask_about_selection(compose)
    main = compose_roles.assign_roles(application).main or Service(name="")
    bound = {requirement.service.name for requirement in requirements}
    images = [
        *UNPACKAGED_SERVICES.values(),
        *(CLIENTS[kind].images for kind in CLIENTS.keys() - bound),
    ]
    for service in filter(compose_roles.is_started, compose.services.values()):
        if re.fullmatch("|".join(images), service.pulled_name):
            yield ask_about_service(service, main)
    assigned = _list_assigned(plan_text)
    if names := [name for name in list_development_switches(main) if name not in assigned]:
        yield ask_about_variables(names)
    yield from (ask_about_file(path, ()) for path in main.absent_files)
    for path, name in main.secrets.items():
        advice = "make the application read a variable, store it with `stead set`, and accept"
        yield f"secret.{name}", Question(f"a native package has no {path}", advice)
