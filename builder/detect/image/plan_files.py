"""Render the plan of an image."""

from __future__ import annotations

import dataclasses
import math
import re
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import asdict
from typing import Final

from msgspec.structs import replace

from builder.detect.application import Application, Finding
from builder.detect.compose_file import Service
from builder.detect.configuration import postgresql_image
from builder.detect.configuration.backing_services import (
    format_connection,
)
from builder.detect.configuration.settings import (
    HOST_SETTING,
    Setting,
    render_default_toml,
    render_schema,
)
from builder.detect.configuration.toml_text import quote_lines, render_entries
from builder.detect.docker_and_procfile import hints
from builder.detect.docker_and_procfile.compose_roles import is_started, sort_by_dependencies
from builder.detect.docker_and_procfile.dockerfile import Stage
from builder.detect.image import caveats, proxy
from builder.detect.image.composition import Composition, classify_mount, get_dockerfile
from builder.detect.image.environment import NEEDLESS, Environment, render_host_lists
from builder.detect.image.servers import URL
from builder.detect.plan_text import EXPORTS, GeneratedPlan, report_required_service
from builder.image.core.configuration import choose_port, convert_healthcheck, quote_command
from builder.image.core.documents import Healthcheck
from builder.plan.image_table import PATH_KEYS
from builder.plan.model import Image, Plan
from hart.image.host_names import HOST_NAME, SELF
from hart.image.settings import RUN_IMAGE

DEFAULT_PORT: Final = 8080
FIRST_UNPRIVILEGED_PORT: Final = 1024
SERVER_WORD: Final = re.compile(r"(?i)(?<![a-z])port|listen|serve|http|nginx|apache|caddy|0\.0\.0")
WORKER_WORDS: Final = frozenset(
    {"worker", "workers", "celery", "beat", "sidekiq", "queue", "consumer", "scheduler", "cron"}
)
RELOAD_OPTION: Final = re.compile(r"(?:^|[ \0])--reload(?:-[a-z-]+[ =\0][^ \0]+)?(?![\w-])")
NANOSECONDS: Final = {"h": 3600e9, "m": 60e9, "s": 1e9, "ms": 1e6, "us": 1e3}


def render_image_plan(
    application: Application,
    image: Image,
    stage: Stage,
    composition: Composition,
    package: Mapping[str, str],
    former: Plan | None,
) -> GeneratedPlan:
    """Return the plan. The settings that `image` already has take precedence over Compose's."""
    main = _select_production_settings(composition, stage)
    main = _remove_reloading(_remove_foreign_commands(main, image, stage), stage)
    composition = replace(composition, main=main)
    environment = Environment(application, composition, stage.environment, is_update=bool(former))
    requirements, values = environment.requirements, environment.values
    proxy_text = proxy.read_configuration(application, composition)
    upstream = re.escape(main.name) if "proxy_pass" in proxy_text else ""
    if re.search(rf"uwsgi_pass\s+{upstream}", proxy_text):
        image = dataclasses.replace(image, ports=image.ports or {"port": proxy.UWSGI_HTTP_PORT})
        values |= proxy.UWSGI_VARIABLES
    image = _complete_image(application, image, stage, environment, proxy_text)
    has_port = bool(image.ports) or _may_listen(application, stage)
    settings = _list_settings(image, main) if has_port else []
    if former and former.service:
        environment.connections |= former.service.connections or {}

    lines = ["# By stead plan init", "[package]", *render_entries(package), "", "[image]"]
    defaults = asdict(Image())
    table = {key: value for key, value in asdict(image).items() if value != defaults[key]}
    # Dotted keys let the user add entries.
    dotted = [
        f"{k}.{line}" for k in ("hosts", "static") for line in render_entries(table.pop(k, {}))
    ]
    lines += [*render_entries(table), *dotted]
    lines += ["", "[service]", *_render_process_settings(main)]
    if has_port:
        lines.append("overlap = true  # update without downtime, unless the image stores data")
    script = [*render_host_lists(application), _render_command(main, environment)]
    if script != [f"exec {RUN_IMAGE}"]:
        lines.append(f"run = {quote_lines(script)}")
    lines += _render_probes(main, has_port=has_port)
    lines += EXPORTS if has_port else ()
    lines += _render_processes(composition, environment)
    files = {}
    if release := _combine_release_services(composition, stage):
        environment.connections = environment.connect(release) | environment.connections
        exports = "".join(
            f"export {name}={quote_command([value])}\n"
            for name, value in environment.select_values(release).items()
            if value != main.environment.get(name)
        )
        files["hooks/release"] = f"#!/bin/sh\n{exports}{_render_command(release, environment)}\n"
    lines += ["", "[connections]", *render_entries(environment.connections)]
    variables = list(environment.variables.values())
    unset = [variable for variable in variables if variable.name not in values]
    files |= {
        "plan.toml": composition.file.selection.add_to_plan("\n".join(lines) + "\n"),
        "default.toml": render_default_toml(settings, unset, requirements)
        + "".join(f"{line}\n" for line in render_entries(values)),
        "config.schema.json": render_schema(settings, variables, requirements),
    }
    findings = [*_report_image(image, main, composition.path, has_port=has_port)]
    if local := [name for name, value in values.items() if "://localhost" in value]:
        text = f"localhost in {', '.join(local)} is only right if visitors never see it"
        findings.append(Finding(what=text, key="stead set NAME=https://DOMAIN"))
    findings += _report_services(composition, environment)
    omitted = list(caveats.list_harmless(application, image, composition))
    taken = {*values, *environment.connections, *(one.name for one in unset if one.failed_trial)}
    taken.update(filter(environment.lacks, set().union(*main.absent_files.values())))
    names = main.environment or hints.read_env_example(application)[1].values
    if others := [name for name in names if name not in taken and not NEEDLESS.fullmatch(name)]:
        omitted.append(f"the variables {', '.join(others)}")
    if omitted:
        findings.append(Finding(what="; ".join(omitted), file=composition.path, skipped=True))
    questions = dict(caveats.ask_about_environment(composition, environment))
    questions.update(caveats.ask_about_services(application, composition, stage, proxy_text))
    questions.update(caveats.ask_about_image(application, composition, image, stage))
    questions.update(caveats.ask_about_build(application, composition, image))
    questions.update(caveats.ask_about_manual_steps(application, composition, image, stage))
    return GeneratedPlan(files=files, findings=tuple(findings), questions=questions)


def _remove_reloading(main: Service, stage: Stage) -> Service:
    words = main.command or (() if main.entrypoint else stage.command)
    text, count = RELOAD_OPTION.subn("", "\0".join(words))
    if not count:
        return main
    skipped = [*main.skipped_keys, "--reload"]
    return dataclasses.replace(main, command=tuple(text.split("\0")), skipped_keys=skipped)


def _remove_foreign_commands(main: Service, image: Image, stage: Stage) -> Service:
    """Prefer the image's own commands to those that Compose has for another Dockerfile."""
    is_foreign = main.build and image.dockerfile not in ("", get_dockerfile(main))
    if not (
        is_foreign and (stage.command or stage.entrypoint) and (main.words or main.healthcheck)
    ):
        return main
    skipped = [*main.skipped_keys, f"the commands for {get_dockerfile(main)}"]
    return dataclasses.replace(
        main, command=None, entrypoint=None, healthcheck=None, skipped_keys=skipped
    )


def _select_production_settings(composition: Composition, stage: Stage) -> Service:
    """Return the main service. In a development setup, the image's own settings are preferred."""
    main = composition.main
    if not composition.is_development or not (stage.command or stage.entrypoint or stage.ports):
        return main
    command = " ".join(main.words)
    if re.search("gunicorn|uvicorn|migrat", command) and not caveats.DEVELOPMENT_COMMAND.search(
        command
    ):
        return main
    has_default = stage.command or (stage.entrypoint and not stage.entrypoint[-1].endswith(".sh"))
    if has_default or (main.build and main.build.target):
        main = dataclasses.replace(main, command=None, entrypoint=None, user="", working_dir="")
    if stage.ports and not main.command:
        ports = [port for port in main.ports if port.target in stage.ports]
        values = {name: text for name, text in main.environment.items() if name != "PORT"}
        main = dataclasses.replace(
            main, ports=ports, expose=[], environment=values, healthcheck=None
        )
    return main


def _complete_image(
    application: Application, image: Image, stage: Stage, environment: Environment, proxy_text: str
) -> Image:
    composition = environment.composition
    main = composition.main
    static, _ = proxy.find_static(proxy_text, composition)
    values = stage.environment | main.environment | main.samples
    collected = [
        path for path in static.values() if proxy.holds_only_assets(application, values, path)
    ]
    hosts = {host: server.target for server in environment.servers for host in server.hosts}
    texts = [text for one in composition.own for text in (*one.environment.values(), *one.words)]
    for name in filter(None, (main.name, *main.aliases)):
        if re.search(rf"//{re.escape(name)}\b|\b{re.escape(name)}:\d", " ".join(texts)):
            hosts[name] = SELF
    paths = {key: dict.fromkeys(getattr(image, key)) for key in PATH_KEYS}
    for service in composition.own:
        for mount in service.volumes:
            key = classify_mount(application, composition, mount)
            key = "disposable" if key and mount.target in collected else key
            if key and not any(mount.target in listed for listed in paths.values()):
                paths[key][mount.target] = None
    declared = [port.target for port in main.ports or main.expose if port.protocol == "tcp"]
    upstreams = re.findall(rf"\b{re.escape(main.name)}:(\d+)", proxy_text)
    bound = re.findall(r"(?:0\.0\.0\.0:|--port[ =])(\d+)", " ".join(main.words))
    port = choose_port([*map(int, upstreams)] or declared or [*map(int, bound)] or stage.ports)
    return dataclasses.replace(
        image,
        ports=image.ports or ({"port": port} if port else None),
        user=image.user or (main.user if re.fullmatch(r"[\w.-]+(:[\w.-]+)?", main.user) else ""),
        directory=image.directory or main.working_dir,
        hosts={name: hosts[name] for name in filter(HOST_NAME.fullmatch, hosts)} | image.hosts,
        static=image.static or static,
        init=image.init or any(service.init for service in composition.own),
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


def _render_command(service: Service, environment: Environment) -> str:
    """Return the line that starts a service. A server's URL in it becomes a connection."""

    def replace_url(url: re.Match[str]) -> str:
        for server in environment.servers:
            if "{password}" in (template := server.convert_text(url[0])):
                value, table = format_connection(server.kind, template), environment.connections
                name = next((key for key in table if table[key] == value), f"URL_{len(table)}")
                table[name] = value
                return f"${{{name}}}"
        return url[0]

    words = [URL.sub(replace_url, word) for word in service.words]
    if service.working_dir not in ("", environment.composition.main.working_dir):
        service.skipped_keys.append(f"the working_dir of {service.name}")
    if words and service.entrypoint is not None:
        words.insert(0, "--exec")
    has_shell = any(re.fullmatch(r"(?:.*/)?(?:ba|a|da)?sh", word) for word in words)
    arguments = [quote_command(words)] if has_shell else map(_render_argument, words)
    return " ".join(["exec", RUN_IMAGE, *arguments])


def _render_argument(word: str) -> str:
    """Quote a word, except for its variables."""
    parts = enumerate(re.split(r"(\$[A-Za-z_]\w*|\$\{\w+\})", word))
    return (
        "".join(f'"{part}"' if n % 2 else quote_command([part]) for n, part in parts if part)
        or "''"
    )


def _parse_duration_ns(text: str) -> int:
    parts = re.findall(r"([0-9]+(?:\.[0-9]+)?)(ms|us|[hms])", text)
    return int(sum(float(number) * NANOSECONDS[unit] for number, unit in parts))


def _render_process_settings(service: Service) -> list[str]:
    limits: dict[str, object] = {}
    for key, text in service.limits.items():
        match = re.fullmatch(r"(\d*\.?\d+) ?([KMG]?)I?B?", text.upper())
        if match and (number := float(match[1])):
            if key == "memory":
                limits[key] = f"{math.ceil(number * 1024 ** (' KMG'.index(match[2]) - 2))}M"
            else:
                limits |= {"cpu": number} if key == "cpus" else {"pids": int(number)}
    table = {
        "stop_signal": service.stop_signal.upper().removeprefix("SIG"),
        "stop_timeout_s": math.ceil(_parse_duration_ns(service.stop_grace_period) / 1e9),
        "limits": limits,
    }
    return render_entries({key: value for key, value in table.items() if value})


def _render_probes(main: Service, *, has_port: bool) -> Iterator[str]:
    def read_duration(key: str) -> int:
        return _parse_duration_ns(main.health_options.get(key, ""))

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


def _render_processes(composition: Composition, environment: Environment) -> Iterator[str]:
    for service in composition.siblings:
        if service.name in composition.awaited:
            continue
        yield from ("", f"[process.{re.sub('[^A-Za-z0-9_-]', '-', service.name)}]")
        if (instances := _count_instances(service, composition)) != 1:
            yield f"instances = {instances}"
        yield f"run = {quote_lines([_render_command(service, environment)])}"
        yield from _render_process_settings(service)
        shared = environment.values | environment.connections
        own = environment.select_values(service) | environment.connect(service)
        if own := {name: value for name, value in own.items() if value != shared.get(name)}:
            yield from render_entries({"connections": own})


def _count_instances(service: Service, composition: Composition) -> int:
    is_worker = not service.ports and WORKER_WORDS.intersection(
        (*re.split("[-_]", service.name), *(service.command or ()))
    )
    if "flower" in " ".join(service.words):
        return 0  # The port of this dashboard would not be published.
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
        values.update(service.environment)
    script, unset = " && ".join(commands), {name for one in services for name in one.unset}
    return Service(name="", entrypoint=("/bin/sh", "-c", script), environment=values, unset=unset)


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
    if main.words:
        yield Finding(what=f"starts with {shlex.join(main.words)}", file=file, key="[service] run")
    if image.static:
        yield Finding(what=f"serves {', '.join(image.static)}", file=file, key="[image] static")
    if inputs := ", ".join([*image.args_from_env.values(), *image.secrets.values()]):
        yield Finding(what=f"each build reads {inputs} on this machine", key="[image]")
    if image.include:
        yield Finding(what=f"[image] include passes {', '.join(image.include)} to the build")


def _report_services(composition: Composition, environment: Environment) -> Iterator[Finding]:
    yield from map(report_required_service, environment.requirements)
    for server in composition.select("postgresql"):
        yield from postgresql_image.report_variant(
            server.base_image, composition.path, is_bound=True
        )
    for service in composition.siblings:
        text, key = f"also runs {service.name}", f"[process.{service.name}]"
        if service.name in composition.awaited:
            text, key = f"runs {service.name} once for each release", "hooks/release"
        elif not _count_instances(service, composition):
            text = f"does not start {service.name} automatically"
        is_declared = service.restart or service.name in composition.awaited
        yield Finding(what=text, file=composition.path, key=key, guessed=not is_declared)
