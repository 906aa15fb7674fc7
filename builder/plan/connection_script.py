"""Expand [service] setup and [connections] into the template with which every script begins."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from builder.plan.connections import ENV, REFERENCE, add_braces, add_default_port, list_references
from builder.plan.model import Plan, Probe, Service
from hart.image.host_names import render_bind_address, split_target
from hart.image.launch import FILE_VARIABLE, LAUNCHER_FORMAT_VARIABLE
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.probes import ProbeKind
from hart.runtime.processes import get_hook_name

EXPORT_ENV_TABLE: Final = "{{#each cfg.env}}export {{sh @key}}={{sh this}}; {{/each}}"
EXPORT_OPTIONAL_ENV_TABLE: Final = '{{#if (lookup cfg "env")}}' + EXPORT_ENV_TABLE + "{{/if}}"
URLS: Final = {
    "postgresql": "postgresql://{user}:{password}@{host}:{port}/{database}",
    "mariadb": "mysql://{user}:{password}@{host}:{port}/{database}",
    "redis": "redis://:{password}@{host}:{port}",
    "memcached": "{host}:{port}",
}
# Habitat has no template helper for this. Builtins keep the password out of the process list.
ENCODE_FUNCTION: Final = """stead_url_encode() (
  LC_ALL=C text=$1
  while [ -n "$text" ]; do
    rest=${text#?}; byte=${text%"$rest"}; text=$rest
    case $byte in ([A-Za-z0-9._~-]) printf %s "$byte" ;; (*) printf %%%02X "'$byte" ;; esac
  done
)"""
# An older launcher would ignore the host names, the files and `init`.
REQUIRE_LAUNCHER: Final = (
    f'[ -n "${{{LAUNCHER_FORMAT_VARIABLE}:-}}" ] || '
    "{ echo 'error: this image needs a newer Stead; next: upgrade this host' >&2; exit 1; }"
)


def list_secret_files(plan: Plan) -> tuple[str, ...]:
    connections = (plan.service or Service()).connections or {}
    return tuple(key for key in connections if key.startswith("/"))


def render_preamble(plan: Plan, process: str = "") -> str:
    """Return the lines that precede a script, or "" if the plan needs none."""
    service, files = plan.service or Service(), list_secret_files(plan)
    lines = []
    if plan.image is not None and (plan.image.hosts or plan.image.init or files):
        lines.append(REQUIRE_LAUNCHER)
    if service.setup:
        lines.append(service.setup.strip("\n"))
    if service.connections is not None:
        lines.append(EXPORT_OPTIONAL_ENV_TABLE)
    own_connections = service.processes[process].connections if process in service.processes else {}
    hosts = plan.image.hosts if plan.image else {}
    exports = [
        _render_export(f"{FILE_VARIABLE}{files.index(key)}" if key in files else key, value, hosts)
        for key, value in {**(service.connections or {}), **own_connections}.items()
    ]
    if any("stead_url_encode" in line for line in exports):
        lines.append(ENCODE_FUNCTION)
    return "".join(f"{line}\n" for line in (*lines, *exports))


def render_probe_scripts(plan: Plan) -> dict[str, bytes]:
    """Return the preambles that exec probes read, by hook name.

    A probe's command is visible in the process list, so it must not contain passwords. The probes
    of an image need no preamble, because they inherit the variables of their instance.
    """
    if plan.service is None or plan.image is not None:
        return {}
    probes = {name: (p.ready, p.health) for name, p in plan.service.processes.items()}
    probes[""] = (plan.service.ready, plan.service.health)
    return {
        _get_probe_hook(process): f"#!/bin/sh\n{preamble}".encode()
        for process, pair in probes.items()
        if any(probe and probe.kind is ProbeKind.EXEC for probe in pair)
        and (preamble := render_preamble(plan, process))
    }


def _get_probe_hook(process: str) -> str:
    # Supervisors render every process hook, and no process has a name with a leading underscore.
    return get_hook_name(f"_probe_{process}")


def connect_probes(plan: Plan, service: Service) -> Service:
    """Return the service with exec probes that read their preambles."""
    scripts = render_probe_scripts(plan)

    def connect(probe: Probe | None, process: str = "") -> Probe | None:
        hook = _get_probe_hook(process)
        if probe is None or probe.kind is not ProbeKind.EXEC or hook not in scripts:
            return probe
        return replace(probe, target=f". {{{{sh pkg.svc_path}}}}/hooks/{hook}; {probe.target}")

    processes = {
        name: replace(
            process, ready=connect(process.ready, name), health=connect(process.health, name)
        )
        for name, process in service.processes.items()
    }
    return replace(
        service, ready=connect(service.ready), health=connect(service.health), processes=processes
    )


def _render_export(variable: str, value: str, hosts: Mapping[str, str]) -> str:
    """Return a line that exports a variable, provided that all its sources exist."""
    conditions = dict.fromkeys(
        f"(ne {_look_up(ENV, field)} null)" if source == ENV else f"bind.{source}"
        for source, field in list_references(value)
    )
    text = add_braces(value)
    for bind, url in URLS.items():
        text = text.replace(f"{{{bind}.url}}", url.replace("{", f"{{{bind}."))
    line = f"{variable}={''.join(_render_parts(text, hosts))}; export {variable}"
    for condition in conditions:
        line = f"{{{{#if {condition}}}}}{line}{{{{/if}}}}"
    return line


def _render_parts(text: str, hosts: Mapping[str, str]) -> Iterator[str]:
    position = 0
    for match in REFERENCE.finditer(text):
        source, field = match.groups()
        yield _quote(text[position : match.start()])
        word = _render_field(source, field, hosts)
        is_in_url = re.search(r"://[^\s\"']*\Z", text[: match.start()])
        if is_in_url and source != ENV and field not in ("host", "port"):
            word = f"$(stead_url_encode {word})"
        yield word
        position = match.end()
    yield _quote(text[position:])


def _quote(text: str) -> str:
    return re.sub(r"\{(?=\{)", "{''", shlex.quote(text)) if text else ""


def _look_up(table: str, key: str) -> str:
    return f'(lookup (lookup cfg "{table}") "{key}")'


def _render_field(source: str, field: str, hosts: Mapping[str, str]) -> str:
    """Return the template of the shell word for one reference."""

    def render_setting(key: str, fallback: str) -> str:
        condition = f"(ne {_look_up(source, key)} null)"
        word = f"{{{{sh cfg.{source}.{key}}}}}"
        return f"{{{{#if {condition}}}}}{word}{{{{else}}}}{fallback}{{{{/if}}}}"

    if source == ENV:
        return f"{{{{sh cfg.env.{field}}}}}"
    if field == "password":
        return render_setting("literal_password", render_setting("password", "''"))
    if field in ("user", "database"):
        user = render_setting("account", BACKING_SERVICES[source].account)
        return user if field == "user" else render_setting("database", user)
    for name, target in hosts.items():
        bind, image_port = split_target(add_default_port(target))
        if bind == source:
            return name if field == "host" else str(image_port)
    host, port = render_bind_address(source)
    return host if field == "host" else port
