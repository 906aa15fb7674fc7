"""Define what the launcher receives from the supervisor, and from a hook's `run-image` command."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct

from hart.image.host_names import (
    SELF,
    is_external,
    render_bind_address,
    render_if_relayed,
    render_relay_port,
    split_target,
)
from hart.image.owners import Owner
from hart.image.settings import RUN_IMAGE, ImageSettings
from hart.metafiles import port_number
from steadlib.errors import UsageError
from steadlib.linux.enter_view import MountStep
from steadlib.proxy_trust import PROXY_TRUST

LAUNCH_VARIABLE: Final = "STEAD_LAUNCH"
LAUNCHER_PID_VARIABLE: Final = "STEAD_LAUNCHER_PID"
LAUNCHER_FORMAT_VARIABLE: Final = "STEAD_LAUNCHER_FORMAT"
FILE_VARIABLE: Final = "STEAD_SECRET_FILE_"  # An index in `secret_files` follows.
SERVER_VARIABLE: Final = "STEAD_SERVER_"  # The name of a bind follows.
REQUEST_FD: Final = 9
# The image does not get these variables, which the launcher and the hook's shell have set.
SHELL_VARIABLES: Final = (
    LAUNCHER_PID_VARIABLE,
    LAUNCHER_FORMAT_VARIABLE,
    "PWD",
    "OLDPWD",
    "SHLVL",
    "_",
)
# Of the variables that the hook has not changed, only these make sense in the image.
PASSED_VARIABLE: Final = re.compile(r"TZ|TERM|LEADER_TERM|(?:AWS|STEAD)_\w+")
# Matches a URL such as the DATABASE_URL of a project, whose server is on this host.
LOCAL_SERVER_URL: Final = re.compile(r"[\w+]+://\S*@127\.0\.0\.1:(\d+)")

Address = tuple[str, int]


class Launch(Struct, frozen=True, kw_only=True):
    """One run of a hook. `ImageView` explains in which instance its command runs."""

    image: ImageSettings
    service_dir: str
    program_path: str  # The search path for runc and pasta.
    owner: Owner
    hook_steps: list[MountStep]
    readable_paths: list[str]
    writable_paths: list[str]
    needs_service_group: bool  # Whether the image must read files that Stead writes for it.
    new_privileges: bool
    process: str
    instance: str
    joined_instances: tuple[str, ...]
    stop_signal: int


class Request(Struct, frozen=True, kw_only=True):
    """What a hook wants to run. `inbound_ports` pairs ports of the host with those of the image."""

    argv: list[str]
    environment: dict[str, str]  # These override the variables of the image.
    listen_address: str
    inbound_ports: list[tuple[int, int]]
    outbound_ports: list[int]
    servers: dict[str, Address] = {}  # The addresses of the binds that have host names.
    files: dict[str, str] = {}  # The contents of the secret files, by path.


def _list_named_binds(image: ImageSettings) -> list[str]:
    targets = (target for target in image.hosts.values() if not is_external(target))
    return sorted({split_target(target)[0] for target in targets} - {SELF})


def build_command_template(
    image: ImageSettings, binds: Mapping[str, Sequence[str]], relayed_binds: Sequence[str]
) -> str:
    """Return the template of `run-image`, which reports its arguments and variables, and exits.

    The hooks may give the image the port of a relay for each of `relayed_binds`.
    """

    def render_if_set(name: str) -> str:
        return f"{{{{#if {name}}}}}{{{{sh {name}}}}}{{{{/if}}}},"

    def render_outbound_port(bind: str, key: str) -> str:
        direct = render_if_set(f"bind.{bind}.first.cfg.{key}")
        if key == "port" and bind in (*relayed_binds, *_list_named_binds(image)):
            return render_if_relayed(bind, f"{render_relay_port(bind)},", direct)
        return direct

    inbound = "".join(render_if_set(f"cfg.{key}") for key in image.ports)
    outbound = "".join(
        render_outbound_port(bind, key)
        for bind, keys in binds.items()
        for key in keys
        if "port" in key.lower()
    )
    servers = "".join(
        f"{{{{#if bind.{bind}}}}}"
        f"export {SERVER_VARIABLE}{bind}={':'.join(render_bind_address(bind))}{{{{/if}}}}\n"
        for bind in _list_named_binds(image)
    )
    return f"""#!/bin/sh
if [ "$PPID" != "${LAUNCHER_PID_VARIABLE}" ]; then
  echo '{RUN_IMAGE}: must be the last command of a hook; write: exec {RUN_IMAGE}' >&2
  exit 2
fi
printf '%s\\0' {render_if_set("cfg.host")} {inbound}, {outbound}, "$#" "$@" >&{REQUEST_FD}
{servers}exec /usr/bin/env -0 >&{REQUEST_FD}
"""


def parse_request(data: bytes, image: ImageSettings, initial: Mapping[str, str]) -> Request:
    """Parse the output of `run-image`. `initial` is the environment that the hook started with."""
    address, inbound, outbound, count, *rest = os.fsdecode(data).split("\0")[:-1]
    arguments, assignments = rest[: int(count)], rest[int(count) :]
    if arguments[:1] == ["--exec"]:
        argv = arguments[1:]
    else:
        argv = [*image.entrypoint, *(arguments or image.command)]
    if not argv:
        raise UsageError("the image", "has no command", next=f"write: exec {RUN_IMAGE} COMMAND")
    exported = {
        name: value
        for name, _, value in (assignment.partition("=") for assignment in assignments)
        if name not in SHELL_VARIABLES
        and (initial.get(name) != value or name in PROXY_TRUST or PASSED_VARIABLE.fullmatch(name))
    }
    servers = {}
    for bind in _list_named_binds(image):
        host, _, port = exported.pop(SERVER_VARIABLE + bind, "").rpartition(":")
        if port_number(port):
            servers[bind] = (host, port_number(port))
    files = {
        path: content
        for index, path in enumerate(image.secret_files)
        if (content := exported.pop(f"{FILE_VARIABLE}{index}", None)) is not None
    }
    host_ports = map(port_number, inbound.split(","))
    url_ports = [match[1] for match in map(LOCAL_SERVER_URL.match, exported.values()) if match]
    outbound_ports = set(map(port_number, [*outbound.split(","), *url_ports]))
    return Request(
        argv=argv,
        environment=exported,
        servers=servers,
        files=files,
        listen_address=address.removesuffix(","),
        inbound_ports=[
            pair for pair in zip(host_ports, image.ports.values(), strict=False) if pair[0]
        ],
        outbound_ports=sorted(outbound_ports - {0, *image.ports.values()}),
    )
