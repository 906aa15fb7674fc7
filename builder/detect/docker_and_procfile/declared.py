"""Adapt the declarations of a Procfile, Dockerfile or Compose file to a native package."""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence

from builder.detect import shell_commands
from builder.detect.application import Application, StartCommand, escape_placeholders
from builder.detect.compose_file import Service
from builder.detect.development import strip_development_tools
from builder.detect.docker_and_procfile import compose_roles, hints
from builder.detect.docker_and_procfile.dockerfile import Stage
from builder.detect.docker_and_procfile.procfile import parse_procfile
from hart.config.secret_names import is_secret
from steadlib.errors import PlanError
from steadlib.text import describe_lookalike

IMAGE_ONLY_VARIABLES = frozenset({"PORT", "HOST", "HOME", "PATH", "USER", "LANG"})
# Captures "/health" in `curl http://localhost:8080/health`.
URL_PATH = re.compile(r"https?://[^/\s]+(/[\w./-]*)")
# Matches entry points that prepare the container and then execute their arguments.
WRAPPER_ENTRYPOINT = re.compile(r"entrypoint|wait-for|\.sh\b|\btini\b|dumb-init")
# Matches a variable's value that contains a reference or an absolute path.
IMAGE_ONLY_VALUE = re.compile(r"[$\\]|\{\{|(?:^|[\s=:])/(?!/\w)")
SYSTEM_PATH = re.compile(
    r"/(?:etc|usr|bin|sbin|lib|proc|sys|dev|run|var/run|tmp|root|home)(?:/.*)?"
)
CHAIN_BREAKER = re.compile(r";|\|\|")
# Matches an absolute path inside the container image.
CONTAINER_PATH = re.compile(r"(?<![\w.$}])/(?!dev/)\w")


def read_processes(application: Application) -> Mapping[str, str]:
    """Return the commands in the Procfile, keyed by process name."""
    return application.process_commands or {
        name: validate_command(command, "Procfile")
        for name, command in parse_procfile(application.text("Procfile")).processes.items()
    }


def validate_command(command: str, file: str) -> str:
    """Escape placeholders in a command, or raise PlanError for lookalikes of shell characters."""
    for character in command:
        if problem := describe_lookalike(character):
            raise PlanError(file, f"the command {command!r} contains {problem}")
    return escape_placeholders(command)


def select_process(application: Application) -> str:
    """Return the name of the selected Procfile process, defaulting to the main process.

    The main process is "web" or has a similar name. Failing that, it is the first process. Return
    an empty string if there is no Procfile, and raise PlanError if the selected process doesn't
    exist.
    """
    names = [name for name in read_processes(application) if name != "release"]
    if application.process and application.process not in names:
        raise PlanError(
            "Procfile",
            f"has no process {application.process!r}",
            next=f"choose one of {', '.join(names) or 'none'}",
        )
    if application.process:
        return application.process
    for name in compose_roles.MAIN_NAMES:
        if name in names:
            return name
    return names[0] if names else ""


def find_start(
    application: Application, kind: str, packages: Collection[str] = ()
) -> StartCommand | None:
    """Return the declared start command for an application of the given kind, or None.

    The selected Procfile process is used unless it belongs to a different kind. If there is no such
    process, the Dockerfile's command is used, provided that the package will contain everything
    that it runs. `packages` contains the names of the application's dependencies.
    """
    if name := select_process(application):
        candidate = strip_development_tools(
            StartCommand(
                command=strip_shell_wrapper(read_processes(application)[name]), file="Procfile"
            ),
            application,
        )
        language = shell_commands.detect_command_language(candidate.command)
        return candidate if language in {"", kind} else None
    for command in read_image_commands(application):
        candidate = strip_development_tools(
            StartCommand(
                command=rewrite_volume_paths(application, strip_shell_wrapper(command)),
                file=hints.find_dockerfile(application),
            ),
            application,
        )
        if not CONTAINER_PATH.search(candidate.command) and shell_commands.is_packaged(
            candidate.command, application, kind, packages
        ):
            return candidate
    return None


def detect_language(application: Application) -> str:
    """Return the kind of application that the Procfile or Dockerfile starts, or "" if unknown."""
    if name := select_process(application):
        command = read_processes(application)[name]
    else:
        command = next(read_image_commands(application), "")
    return shell_commands.detect_command_language(strip_shell_wrapper(command))


def read_image_commands(application: Application) -> Iterator[str]:
    """Yield the Dockerfile's command, first with and then without its entry point.

    The entry point often only prepares the container. Paths are made relative to WORKDIR.
    """
    stage = read_final_stage(application)
    file = hints.find_dockerfile(application)
    entrypoint, command = (
        validate_command(strip_shell_wrapper(shlex.join(words)), file)
        for words in (stage.entrypoint, stage.command)
    )
    if stage.entrypoint[:-1] == ("/bin/sh", "-c"):
        command = ""  # An entry point in shell form ignores CMD.
    for text in filter(None, (f"{entrypoint} {command}".strip(), command)):
        yield relative_to_workdir(application, text)


def relative_to_workdir(application: Application, command: str) -> str:
    """Convert the paths under the image's WORKDIR in a command to relative paths."""
    workdir = read_workdir(application)
    if not workdir:
        return command
    # Match only at the start of a word, or after a quote or an equals sign.
    return re.sub(rf"(?<![^\s'\"=]){re.escape(workdir)}/(?=[\w.])", "", command)


def read_workdir(application: Application) -> str:
    """Return the image's WORKDIR without a trailing slash, or "" if it is the root directory."""
    return read_final_stage(application).workdir.rstrip("/")


def read_final_stage(application: Application) -> Stage:
    return hints.read_dockerfile(application).find_stage()


def find_release_command(application: Application) -> StartCommand | None:
    """Return the pre-release command from the Procfile or, without one, the Compose file."""
    if application.has("Procfile"):
        file = "Procfile"
        command = strip_shell_wrapper(read_processes(application).get("release", ""))
    else:
        file = application.compose.path
        services = compose_roles.assign_roles(application).release
        command = chain_commands([convert_to_shell(application, service) for service in services])
    if not command:
        return None
    return strip_development_tools(StartCommand(command=command, file=file), application)


def chain_commands(commands: Sequence[str]) -> str:
    """Join commands with `&&` so that the shell stops at the first failure.

    A command that contains `;` or `||` keeps its `sh -c`, because those operators would break the
    chain.
    """
    parts: list[str] = []
    for command in commands:
        needs_own_shell = len(commands) > 1 and CHAIN_BREAKER.search(command)
        parts.append(command if needs_own_shell else strip_shell_wrapper(command))
    return " && ".join(parts)


def convert_to_shell(application: Application, service: Service) -> str:
    """Return a Compose service's entry point and command as shell code, omitting any wrapper."""
    words = service.command or ()
    if service.entrypoint and not (
        words and WRAPPER_ENTRYPOINT.search(" ".join(service.entrypoint))
    ):
        words = (*service.entrypoint, *words)
    # The shell expands the references that Compose would take from its own environment.
    command = " ".join(
        f'"{word}"' if "$" in word and set(word).isdisjoint(' \n"`\\(') else shlex.quote(word)
        for word in words
    )
    command = rewrite_volume_paths(application, validate_command(command, application.compose.path))
    return relative_to_workdir(application, command)


def strip_shell_wrapper(command: str) -> str:
    """Strip `exec` and `sh -c` from a command, since the run script provides both."""
    match shell_commands.split_words(command):
        case ["sh" | "bash" | "/bin/sh" | "/bin/bash", "-c" | "-lc", script] if (
            "\n" not in script.strip()
        ):
            return strip_shell_wrapper(script.strip())
        case _:
            return command.removeprefix("exec ").strip()


def read_exposed_port(application: Application) -> int | None:
    """Return the first port that the Dockerfile exposes, or None."""
    ports = read_final_stage(application).ports
    return ports[0] if ports else None


def select_portable(variables: Mapping[str, str]) -> dict[str, str]:
    """Return the variables of a container that also make sense outside it."""
    return {
        name: value
        for name, value in variables.items()
        if name.isidentifier() and name.isupper() and name not in IMAGE_ONLY_VARIABLES
        if value and not IMAGE_ONLY_VALUE.search(value)
    }


def select_own_variables(service: Service, main: Service | None) -> dict[str, str]:
    """Return the variables that distinguish a Compose service from the main one, except secrets."""
    shared = main.environment if main else {}
    return {
        name: value
        for name, value in select_portable(service.environment).items()
        if shared.get(name) != value and not is_secret(name, value)
    }


def find_health_path(application: Application) -> tuple[str, str]:
    """Return the URL path that the container's health check requests, and the declaring file."""
    main = compose_roles.assign_roles(application).main
    for words, file in (
        (read_final_stage(application).healthcheck, hints.find_dockerfile(application)),
        (main.healthcheck if main else None, application.compose.path),
    ):
        if match := URL_PATH.search(" ".join(words or ())):
            return match[1], file
    return "", ""


def read_all_services(application: Application) -> Iterator[Service]:
    """Yield the services of the selected Compose files, and of all other top-level ones."""
    for file in (application.compose, *application.other_compose_files):
        yield from file.services.values()


def find_volumes(application: Application) -> list[str]:
    """Return the container paths of all volumes in the Dockerfile and the Compose files."""
    return read_final_stage(application).volumes + [
        mount.target
        for service in read_all_services(application)
        for mount in service.volumes
        if mount.source and not mount.is_read_only
    ]


def find_external_volumes(application: Application) -> list[str]:
    """Return the volumes that are outside the application and system directories."""
    # Without a WORKDIR, use a placeholder path that contains no volume.
    workdir = read_workdir(application) or "/nowhere"
    paths = (posixpath.normpath(path) for path in find_volumes(application))
    return [
        path
        for path in dict.fromkeys(paths)
        if path.strip("/") and shlex.quote(path) == path  # It becomes part of a shell script.
        if not f"{path}/".startswith(f"{workdir}/") and not SYSTEM_PATH.fullmatch(path)
    ]


def rewrite_volume_paths(application: Application, command: str) -> str:
    """Rewrite a command's references to external volumes as paths under {data}."""
    for volume in find_external_volumes(application):
        command = re.sub(
            rf"(?<![\w.$}}/]){re.escape(volume)}(?=[/\s'\"]|$)",
            f"{{data}}/{posixpath.basename(volume)}",
            command,
        )
    return command


def find_volume_variables(application: Application) -> Iterator[tuple[str, str]]:
    """Yield (name, path) for each variable that points into an external volume.

    The path is relative to the data directory, and it ends with a slash if it is a directory.
    """
    variables = list(read_final_stage(application).environment.items())
    for service in read_all_services(application):
        variables += service.environment.items()
    volumes = find_external_volumes(application)
    for name, path in variables:
        for volume in volumes:
            if (
                f"{path}/".startswith(f"{volume}/")
                and name.isidentifier()
                and shlex.quote(path) == path
            ):
                path_in_volume = path[len(volume) + 1 :]
                data_path = posixpath.join(posixpath.basename(volume), path_in_volume).rstrip("/")
                _, extension = posixpath.splitext(data_path)
                yield name, data_path if extension else f"{data_path}/"
