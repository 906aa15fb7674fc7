"""The `stead sup run` command, which validates the settings and execs the holder process."""

from __future__ import annotations

import asyncio
import os
import sys
from typing import Any

import click

from steadlib.cli import declare
from steadlib.cli.console import say, warn
from steadlib.cli.options import root_option
from steadlib.cli.sections import OTHER_SECTION
from steadlib.errors import ConflictError, ErrorCode, ServiceError, UnavailableError, UsageError
from steadlib.files import is_absent, make_dirs
from steadlib.linux.account import can_switch_user, describe_missing_default_user
from supervisor.cli.host.sup_options import RUN_OPTION_NAMES, build_run_settings, run_options
from supervisor.cli.load_options import hidden_load_options, read_load_options
from supervisor.cli.options import choose_root
from supervisor.client.sending import send
from supervisor.cluster.rollout.core.document import key_of
from supervisor.feature_list import import_from_features
from supervisor.gossip.keys.keyring import ring_id
from supervisor.gossip.records.disk_store import RingStore
from supervisor.holder.upgrade import HANDOVER_VARIABLE, HandoverState, build_command
from supervisor.model.lifecycle.release_choice import keep_matching_choice, needs_ring
from supervisor.model.messages.service import LoadOptions, LoadService
from supervisor.model.messages.supervisor import GetSupervisorStatus
from supervisor.model.settings import LOCK_REQUIRED_FILE, Settings, get_own_version
from supervisor.model.storage.record import recover_record

# Environment variables that are not passed on, because the key is in the key cache after startup.
SECRET_VARIABLES = ("STEAD_RING_KEY", "HAB_RING_KEY", "STEAD_JOIN_TOKEN")


@declare.command(
    "sup run",
    "Run the supervisor in the foreground",
    needs_linux=True,
    synonyms="start up launch",
    top_level_synonyms="daemon",
    last_section=OTHER_SECTION,
)
@click.argument("ident", metavar="[ORIGIN/NAME]", required=False)
@run_options
@hidden_load_options
@root_option
def run(ident: str | None, root: str | None, **options: Any) -> None:
    """Run the supervisor in the foreground.

    If you give ORIGIN/NAME, that service is loaded as well, and you can use the options listed by
    `stead svc load --help`.

    Ctrl-C stops all services. If this process is killed instead, the services keep running and the
    next supervisor adopts them.

    \b
    Examples:
      stead sup run
      stead sup run core/redis --group cache
    """
    # The remaining options are those of `svc load`.
    supervisor_options = {name: options.pop(name) for name in RUN_OPTION_NAMES}
    settings = build_run_settings(choose_root(root), os.environ, supervisor_options)
    check_not_running(root)
    for module in import_from_features("sup_launch"):
        module.check_launch(settings, os.environ)
    # With JSON logs, this notice is available from `svc status` and `doctor` instead.
    if not settings.json_logs:
        switches_user = can_switch_user() and not settings.own_user
        if notice := describe_missing_default_user(can_switch=switches_user):
            warn(notice)
    environ = {name: value for name, value in os.environ.items() if name not in SECRET_VARIABLES}
    if supervisor_options["no_color"]:
        environ["NO_COLOR"] = "1"
    if options["url"]:
        environ["STEAD_DEPOT_URL"] = options["url"]
    make_dirs(settings.root.sup)
    path = supervisor_options["operators"]
    if path or not is_absent(settings.ring_state_dir / LOCK_REQUIRED_FILE):
        apply_operators_option(settings, str(path or ""))
    if ident is not None:
        preload_service(settings, ident, read_load_options(options), environ)
    supervisor_command = [sys.executable, "-P", "-m", "supervisor.run", *settings.to_arguments()]
    environ[HANDOVER_VARIABLE] = HandoverState(
        python=sys.executable, version=get_own_version()
    ).to_json()
    os.execve(  # noqa: S606
        sys.executable,
        build_command(sys.executable, str(settings.root.sup), supervisor_command),
        environ,
    )


def apply_operators_option(settings: Settings, path: str) -> None:
    # Import lazily, because only a locked ring needs cryptography.
    from supervisor.cli.rings.lock import read_operators_file
    from supervisor.ring.lock.files import apply_launch_setting

    if path and not settings.ring.name:
        raise UsageError("--operators", "needs a ring key", next="stead ring key generate NAME")
    apply_launch_setting(settings.ring_state_dir, read_operators_file(path) if path else None)


def check_not_running(root: str | None) -> None:
    """Raise ConflictError if a supervisor is already running under this root."""
    try:
        send(root, GetSupervisorStatus(), explain=False)
    except UnavailableError:
        return
    raise ConflictError(
        f"supervisor of {choose_root(root).path}", "is already running", next="see stead sup status"
    )


def preload_service(
    settings: Settings, ident: str, options: LoadOptions, environ: dict[str, str]
) -> None:
    """Validate and write the spec for `sup run IDENT`, updating it if it already exists.

    The ring is not reachable yet, so a release that is chosen by the group is validated only when
    it starts.
    """
    # Import lazily. Most invocations load no service, and would import the whole supervisor only to
    # exec the holder.
    from supervisor.api.commands.services import admission
    from supervisor.daemon import load_offline_context, load_ring_records

    ring = settings.ring
    package = None
    ring_records, _ = load_ring_records(RingStore(settings.ring_state_dir), ring_id(ring.name))
    context = load_offline_context(settings, environ, ring_records)
    try:
        with context.journal.redactor.restore_in_errors():
            spec, target_ident = admission.read_request(
                context, LoadService(ident, options, force=True)
            )
            has_rollout = ring_records.get(key_of(spec.service_group)) is not None
            # Prefer the release that was chosen for the service before, if it is still installed.
            service_record, _ = recover_record(settings.records_dir, spec.name)
            choice = keep_matching_choice(spec, service_record.choice)
            if choice is not None and context.installed_packages.find(choice.release) is not None:
                target_ident = choice.release
            may_have_group = (
                has_rollout or ring.name or ring.peers or ring.watch_file or ring.sources
            )
            if needs_ring(spec) and not target_ident.is_full and may_have_group:
                # The group chooses the release, so there is no package to validate yet.
                admission.check_policy(spec, say)
            else:
                package = asyncio.run(
                    admission.admit(
                        context, spec, target_ident, say, config_version=service_record.pin
                    )
                )
    except ServiceError as error:
        # The advice is added here because only this command has the --own-user option.
        if error.error_code == ErrorCode.MISSING_ACCOUNT:
            error.next = (
                f"{error.next}; or run all services as your own user: "
                f"stead sup run {ident} --own-user"
            )
        raise
    context.specs.write(spec)
    say(admission.describe_load(spec, package))
