"""Load the services that an application depends on, for `stead svc load --with-needs`.

These backing services, such as PostgreSQL, are called *needs*. Each gets its own password, and the
application is connected to it with a *bind*, which has the form `NAME:GROUP`.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import structs

from hart.config.secret_generation import generate_secret
from steadlib.cli.console import say
from steadlib.cli.invocation import get_remote_host
from steadlib.errors import BuildError, NotFoundError, UnavailableError
from supervisor.cli.backing_services.passwords import store_secret
from supervisor.cli.options import choose_root
from supervisor.client.sending import send
from supervisor.model.messages.config import ApplyConfig, ChangeSecretReaders
from supervisor.model.messages.service import (
    FindNeeds,
    LoadOptions,
    LoadService,
    Need,
    Needs,
    RestartService,
)

READY_TIMEOUT_S: Final = 120.0  # Long enough for a database to initialize its data files.
STEAD_COMMAND: Final = (sys.executable, "-P", "-m", "stead")


def load_needs(
    root: str | None,
    ident: str,
    options: LoadOptions,
    share_with: Sequence[str] = (),
    releases: Mapping[str, str] | None = None,
) -> LoadOptions:
    """Load the services that an application needs and wait until they are ready.

    Return the application's load options with binds to those services added. `share_with` lists
    other hosts that will also use the services. `releases` selects the packages, by bind.
    """
    # The supervisor works out what is missing, without changing anything yet.
    needs = send(root, FindNeeds(ident=ident, options=options, share_with=list(share_with)))
    expose_shared_services(root, needs)
    for key in needs.secret_keys:
        store_secret(root, [(needs.group, key)], generate_secret(key), [needs.host_id])
        say(f"generated a random value for {key}")
    explicit_binds = options.binds or []
    explicit_names = {bind.partition(":")[0] for bind in explicit_binds}
    # A bind on the command line replaces an existing bind of the same name.
    binds = [bind for bind in needs.binds if bind.partition(":")[0] not in explicit_names]
    binds += explicit_binds
    for need in needs.required_services:
        release = (releases or {}).get(need.bind, need.ident)
        _set_up_need(root, structs.replace(need, ident=release), needs)
        binds.append(f"{need.bind}:{need.group}")
    if needs.sharing_host_ids:
        readers = send(
            root, ChangeSecretReaders(group=needs.group, add=needs.sharing_host_ids)
        ).rows
        for row in readers:
            say(f"{row.key} is encrypted for {', '.join(row.hosts)}")
    return structs.replace(options, binds=binds) if binds else options


def _set_up_need(root: str | None, need: Need, needs: Needs) -> None:
    """Generate a backing service's password and load the service, unless these exist already."""
    if need.passwords:
        # The service and the application each get the same password under their own key.
        store_secret(root, need.passwords, generate_secret(), [needs.host_id])
    if not need.exists:
        send(
            root,
            ApplyConfig(
                group=need.group, body=f"port = {need.port}\n{need.login}".encode(), wait_s=0
            ),
            shown=False,
        )
        say(f"{need.title} for {needs.service}: {need.service}, on port {need.port}")
        load_dependency(root, need, needs.depot_options)


def expose_shared_services(root: str | None, needs: Needs) -> None:
    """Configure the shared services to listen on all addresses.

    This restarts any of them that are running, so the connected application is restarted
    afterwards.
    """
    services_to_reconfigure = [service for service in needs.shared_services if service.body]
    for service in services_to_reconfigure:
        send(
            root,
            ApplyConfig(
                group=service.group, body=service.body, wait_s=READY_TIMEOUT_S if needs.binds else 0
            ),
            shown=False,
        )
        say(f"{service.title} listens on all addresses of this host")
    if services_to_reconfigure and needs.binds:
        send(root, RestartService(name=needs.service))


def load_dependency(root: str | None, need: Need, depot_options: LoadOptions) -> None:
    """Load a service, building its package if neither this host nor the depot has it."""
    options = structs.replace(depot_options, name=need.service, group=need.group.partition(".")[2])
    request = LoadService(ident=need.ident, options=options, wait_s=READY_TIMEOUT_S)
    try:
        send(root, request)
    except NotFoundError, UnavailableError:
        if need.installed or get_remote_host():
            raise
        build_package(root, need.ident)
        send(root, request)


def build_package(root: str | None, ident: str) -> None:
    """Build and install a package from one of the plans included with Stead.

    The build's progress is shown to the user. Raise BuildError if it fails.
    """
    origin, _, name = ident.partition("/")
    root_option = f"--root={choose_root(root).path}"
    with tempfile.TemporaryDirectory(prefix="stead-build-") as directory:
        result = subprocess.run(
            [*STEAD_COMMAND, "pkg", "build", name, f"--origin={origin}", root_option, "--json"],
            cwd=directory,
            stdout=subprocess.PIPE,
            check=False,
        )
        if result.returncode == 0:
            artifact = json.loads(result.stdout)["artifact"]
            result = subprocess.run(
                [*STEAD_COMMAND, "pkg", "install", artifact, root_option],
                cwd=directory,
                stdout=subprocess.DEVNULL,
                check=False,
            )
    if result.returncode != 0:
        raise BuildError(
            f"package {ident}",
            "failed to build or install on this host",
            next=f"stead pkg build {name}",
        )
