"""Render the plan of an image."""

from __future__ import annotations

import dataclasses
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict
from typing import Final

from msgspec.structs import replace

from builder.detect.application import Application, Finding
from builder.detect.configuration import postgresql_image
from builder.detect.configuration.backing_services import (
    CLIENTS,
    ServiceRequirement,
    render_exports,
)
from builder.detect.configuration.settings import (
    HOST_SETTING,
    Setting,
    render_default_toml,
    render_schema,
)
from builder.detect.configuration.toml_text import quote_lines, render_entries
from builder.detect.docker_and_procfile import hints
from builder.detect.docker_and_procfile.compose_file import Service
from builder.detect.docker_and_procfile.compose_roles import is_started, sort_by_dependencies
from builder.detect.docker_and_procfile.dockerfile import Stage
from builder.detect.image import environment
from builder.detect.image.caveats import list_caveats
from builder.detect.image.composition import FILE_NAME, Composition, classify_mount
from builder.detect.plan_text import GeneratedPlan, render_connections, report_required_service
from builder.image.core.configuration import choose_port, convert_healthcheck, quote_command
from builder.image.core.documents import Healthcheck
from builder.plan.hooks import EXPORT_ENV_TABLE
from builder.plan.image_table import PATH_KEYS
from builder.plan.model import Image
from hart.image.settings import RUN_IMAGE

DEFAULT_PORT: Final = 8080
FIRST_UNPRIVILEGED_PORT: Final = 1024
SERVER_WORD: Final = re.compile(r"(?i)(?<![a-z])port|listen|serve|http|nginx|apache|caddy|0\.0\.0")
WORKER_WORDS: Final = frozenset(
    {"worker", "workers", "celery", "beat", "sidekiq", "queue", "consumer", "scheduler", "cron"}
)
NANOSECONDS: Final = {"h": 3600e9, "m": 60e9, "s": 1e9, "ms": 1e6, "us": 1e3}


def render_image_plan(
    application: Application,
    image: Image,
    stage: Stage,
    composition: Composition,
    package: Mapping[str, str],
) -> GeneratedPlan:
    """Return the plan. The settings that `image` already has take precedence over Compose's."""
    main = _select_production_settings(composition, stage)
    image = _complete_image(application, image, stage, replace(composition, main=main))
    requirements = list(environment.find_requirements(application, composition, stage.environment))
    variables = environment.list_variables(application, composition, requirements)
    names = {variable.name for variable in variables}
    values = {key: text for key, text in environment.select_values(main).items() if key in names}
    missing = {mount.target for mount in main.volumes if FILE_NAME.fullmatch(mount.target)} - {
        *image.data_files
    }
    if composition.is_development:
        values = {name: value for name, value in values.items() if value not in missing}
    has_port = bool(image.ports) or _may_listen(application, stage)
    settings = _list_settings(image, main) if has_port else []

    lines = ["# By stead plan init", "[package]", *render_entries(package), "", "[image]"]
    defaults = asdict(Image())
    lines += render_entries(
        {k: value for k, value in asdict(image).items() if value != defaults[k]}
    )
    lines += ["", "[service]"]
    if has_port:
        lines.append("overlap = true  # update without downtime, unless the image stores data")
    *exports, command = _render_script(main, composition, requirements)
    exports += environment.render_host_lists(application)
    lines.append(f"run = {quote_lines([*exports, command])}")
    lines += _render_probes(main, has_port=has_port)
    lines += render_connections(requirements, has_port=has_port)
    lines += _render_processes(composition, requirements)
    unset = [variable for variable in variables if variable.name not in values]
    files = {
        "plan.toml": "\n".join(lines) + "\n",
        "default.toml": render_default_toml(settings, unset, requirements)
        + "".join(f"{line}\n" for line in render_entries(values)),
        "config.schema.json": render_schema(settings, variables, requirements),
    }
    if release := _combine_release_services(composition, stage):
        script = _render_script(release, composition, requirements)
        files["hooks/release"] = "\n".join(["#!/bin/sh", "set -e", *script, ""])
    findings = [*_report_image(image, main, composition.path, has_port=has_port)]
    for text, listed in (
        ("sets", list(values)),
        ("needs secret values for", [entry.name for entry in unset if entry.failed_trial]),
    ):
        if listed:
            findings.append(Finding(what=f"{text} {', '.join(listed)}", key="default.toml: env"))
    if local := [name for name, value in values.items() if "://localhost" in value]:
        text = f"localhost in {', '.join(local)} is only right if visitors never see it"
        findings.append(Finding(what=text, key="stead set NAME=https://DOMAIN"))
    findings += [
        Finding(what=text) for text in list_caveats(application, image, stage, composition)
    ]
    findings += _report_services(application, composition, requirements)
    taken = {*values, *(entry.name for entry in unset if entry.failed_trial)}
    taken.update(*(requirement.variables for requirement in requirements))
    omitted = [*_list_omissions(application, composition, main, requirements)]
    if others := [name for name in composition.main.environment if name not in taken]:
        omitted.append(f"the variables {', '.join(others)}; set those that you need")
    findings += [Finding(what=text, file=composition.path, skipped=True) for text in omitted]
    example_file, example = hints.read_env_example(application)
    if samples := [name for name in example.values if name not in {*taken, *others}]:
        text = f"the sample values of {', '.join(samples)}; set those that you need"
        findings.append(Finding(what=text, file=example_file, skipped=True))
    return GeneratedPlan(files=files, findings=tuple(findings))


def _select_production_settings(composition: Composition, stage: Stage) -> Service:
    """Return the main service. In a development setup, the image's own settings are preferred."""
    main = composition.main
    if not composition.is_development or not (stage.command or stage.entrypoint or stage.ports):
        return main
    if stage.command or stage.entrypoint or (main.build and main.build.target):
        main = dataclasses.replace(main, command=None, entrypoint=None, user="", working_dir="")
    if stage.ports and not main.command:
        ports = [port for port in main.ports if port.target in stage.ports]
        values = {name: text for name, text in main.environment.items() if name != "PORT"}
        main = dataclasses.replace(
            main, ports=ports, expose=[], environment=values, healthcheck=None
        )
    return main


def _complete_image(
    application: Application, image: Image, stage: Stage, composition: Composition
) -> Image:
    main = composition.main
    paths = {key: dict.fromkeys(getattr(image, key)) for key in PATH_KEYS}
    for service in (main, *filter(is_started, composition.siblings)):
        for mount in service.volumes:
            key = classify_mount(application, composition, mount)
            if key and not any(mount.target in listed for listed in paths.values()):
                paths[key][mount.target] = None
    declared = [port.target for port in main.ports or main.expose if port.protocol == "tcp"]
    port = choose_port(declared or stage.ports)
    return dataclasses.replace(
        image,
        ports=image.ports or ({"port": port} if port else None),
        user=image.user or (main.user if re.fullmatch(r"[\w.-]+(:[\w.-]+)?", main.user) else ""),
        directory=image.directory or main.working_dir,
        volumes=tuple(paths["volumes"]),
        data_files=tuple(paths["data_files"]),
        disposable=tuple(paths["disposable"]),
    )


def _may_listen(application: Application, stage: Stage) -> bool:
    has_own_command = stage.command or stage.entrypoint
    return not has_own_command or any(map(SERVER_WORD.search, application.texts.values()))


def _list_settings(image: Image, main: Service) -> list[Setting]:
    settings = []
    for key, inner in {"port": 0, **(image.ports or {})}.items():
        published = next((port.published for port in main.ports if port.target == inner), "")
        number = (int(published) if published.isdecimal() else inner) or DEFAULT_PORT
        if number < FIRST_UNPRIVILEGED_PORT:
            number += 8000
        settings.append(Setting(key=key, value=number, note="the port on the host"))
    return [*settings, HOST_SETTING]


def _render_script(
    service: Service, composition: Composition, requirements: Sequence[ServiceRequirement]
) -> list[str]:
    bound = {name for requirement in requirements for name in requirement.variables}
    own_exports = [
        f"export {name}={quote_command([value])}"
        for name, value in environment.select_values(service).items()
        if name not in bound and value != composition.main.environment.get(name)
    ]
    words = [*(service.entrypoint or ()), *(service.command or ())]
    for name, url in service.environment.items():
        if name in bound and url and "://" in url:  # The bind's URL also has the password.
            words = [re.sub(rf"{re.escape(url)}(?!\S)", f"${{{name}}}", word) for word in words]
    if words and service.entrypoint is not None:
        words.insert(0, "--exec")
    binds = {
        server.name: requirement.service.name
        for requirement in requirements
        for server in composition.foreign
        if re.fullmatch(CLIENTS[requirement.service.name].images, server.pulled_name)
    }
    has_shell = any(re.fullmatch(r"(?:.*/)?(?:ba|a|da)?sh", word) for word in words)
    arguments = (_render_argument(word, binds, has_shell=has_shell) for word in words)
    command = " ".join(["exec", RUN_IMAGE, *arguments])
    return [*render_exports(requirements), EXPORT_ENV_TABLE, *own_exports, command]


def _render_argument(word: str, binds: Mapping[str, str], *, has_shell: bool) -> str:
    """Quote a word, except for bound addresses and for variables that no shell would expand."""
    rendered, literal = "", ""
    for part in re.split(r"([\w.-]+:[0-9]+|\$\w+|\$\{\w+\})", word):
        host, _, port = part.partition(":")
        if port.isdecimal() and (bind := binds.get(host)):
            code = (
                f"{{{{#if bind.{bind}}}}}${bind}:{{{{sh bind.{bind}.first.cfg.port}}}}{{{{/if}}}}"
            )
        elif not has_shell and (match := re.fullmatch(r"\$\{?([A-Za-z_]\w*)\}?", part)):
            code = f"${{{match[1]}}}"
        else:
            literal += part
            continue
        rendered += (quote_command([literal]) if literal else "") + code
        literal = ""
    return rendered + (quote_command([literal]) if literal or not rendered else "")


def _render_probes(main: Service, *, has_port: bool) -> Iterator[str]:
    def read_duration(key: str) -> int:
        parts = re.findall(r"([0-9]+(?:\.[0-9]+)?)(ms|us|[hms])", main.health_options.get(key, ""))
        return int(sum(float(number) * NANOSECONDS[unit] for number, unit in parts))

    retries = main.health_options.get("retries", "")
    check = Healthcheck(
        test=("CMD", *(main.healthcheck or ())),
        interval=read_duration("interval"),
        timeout=read_duration("timeout"),
        start_period=read_duration("start_period"),
        retries=int(retries) if retries.isdecimal() else 0,
    )
    for key, probe in zip(("ready", "health"), convert_healthcheck(check) or (), strict=False):
        yield from (
            "",
            f"[service.{key}]",
            *render_entries({"exec": probe.target, **probe.numbers}),
        )
    if main.healthcheck == () and has_port:  # Compose disables the image's check.
        yield from ("", "[service.health]", 'tcp = "127.0.0.1:{{cfg.port}}"')


def _render_processes(
    composition: Composition, requirements: Sequence[ServiceRequirement]
) -> Iterator[str]:
    for service in composition.siblings:
        if service.name in composition.awaited:
            continue
        yield from ("", f"[process.{re.sub('[^A-Za-z0-9_-]', '-', service.name)}]")
        if (instances := _count_instances(service, composition)) != 1:
            yield f"instances = {instances}"
        yield f"run = {quote_lines(_render_script(service, composition, requirements))}"


def _count_instances(service: Service, composition: Composition) -> int:
    is_worker = not service.ports and WORKER_WORDS.intersection(
        (*re.split("[-_]", service.name), *(service.command or ()))
    )
    if composition.is_development and not service.restart and not is_worker:
        return 0  # It may watch files or run the tests.
    return service.replicas if is_started(service) and service.restart != "no" else 0


def _combine_release_services(composition: Composition, stage: Stage) -> Service | None:
    """Return the one-time services as one, because a hook enters the image only once."""
    services = [
        service
        for service in sort_by_dependencies(composition.file.services)
        if service in composition.siblings and service.name in composition.awaited
    ]
    if len(services) < 2:
        return services[0] if services else None
    commands, values = [], {}
    for service in services:
        entrypoint = stage.entrypoint if service.entrypoint is None else service.entrypoint
        commands.append(shlex.join([*entrypoint, *(service.command or ())]))
        values.update(environment.select_values(service))
    return Service(name="", entrypoint=("/bin/sh", "-c", " && ".join(commands)), environment=values)


def _report_image(image: Image, main: Service, file: str, *, has_port: bool) -> Iterator[Finding]:
    if image.ports:
        source = file if main.ports or main.expose else image.dockerfile
        port = next(iter(image.ports.values()))
        yield Finding(
            what=f"listens on port {port}",
            file=source,
            key="[image] ports",
            guessed=len(main.ports) > 1,
        )
    elif has_port:
        text = "serves the port that the image exposes or opens; if it has none, remove [exports]"
        yield Finding(what=text, key="[image] ports", guessed=True)
    else:
        yield Finding(what="listens on no port", key="[exports]", guessed=True)
    if paths := (*image.volumes, *image.data_files):
        yield Finding(what=f"keeps data in {', '.join(paths)}", file=file, key="[image] volumes")
    if words := (*(main.entrypoint or ()), *(main.command or ())):
        yield Finding(what=f"starts with {shlex.join(words)}", file=file, key="[service] run")
    if main.healthcheck:
        yield Finding(what="has a health check", file=file, key="[service.health]")


def _report_services(
    application: Application, composition: Composition, requirements: Sequence[ServiceRequirement]
) -> Iterator[Finding]:
    yield from map(report_required_service, requirements)
    if any(requirement.variant for requirement in requirements):
        narrowed = environment.narrow_application(application, composition)
        for finding in postgresql_image.report_variant(narrowed, is_bound=True):
            yield dataclasses.replace(finding, file=composition.path or finding.file)
    for service in composition.siblings:
        text, key = f"also runs {service.name}", f"[process.{service.name}]"
        if service.name in composition.awaited:
            text, key = f"runs {service.name} once for each release", "hooks/release"
        elif not _count_instances(service, composition):
            text = f"does not start {service.name} automatically"
        is_declared = service.restart or service.name in composition.awaited
        yield Finding(what=text, file=composition.path, key=key, guessed=not is_declared)


def _list_omissions(
    application: Application,
    composition: Composition,
    main: Service,
    requirements: Sequence[ServiceRequirement],
) -> Iterator[str]:
    """Yield the parts of the Compose file that the plan does not reflect."""
    if main != composition.main:
        yield f"the development settings of {main.name}, in favor of the image's own"
    for service in (main, *composition.siblings):
        yield from map(str, service.unread)
        keys = (key for key in ("cap_add", "devices", "network_mode") if getattr(service, key))
        yield from (f"services.{service.name}.{key}: is not supported" for key in keys)
    for mount in main.volumes:
        if classify_mount(application, composition, mount):
            continue
        if FILE_NAME.fullmatch(mount.target):
            yield f"the file at {mount.target}; if the image needs it, see [image] config_files"
        else:
            yield f"the mount at {mount.target}; if it holds data, add it to [image] volumes"
    for file in main.env_files:
        if file not in application.texts:
            yield f"{file}, which is private or missing; set its variables with `stead set`"
    main_port = choose_port(port.target for port in main.ports if port.protocol == "tcp")
    for port in main.ports:
        if (port.target, port.protocol) != (main_port, "tcp"):
            yield f"port {port.target}/{port.protocol}; [image] ports can publish more TCP ports"
    bound = [CLIENTS[requirement.service.name].images for requirement in requirements]
    for service in composition.foreign:
        if not any(re.fullmatch(images, service.pulled_name) for images in bound):
            yield f"the service {service.name}; if the application needs it, run it separately"
