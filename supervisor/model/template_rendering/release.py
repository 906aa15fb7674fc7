"""Prepare a release to run on this host, and merge its configuration.

A `PreparedRelease` holds everything that is needed to run one package. A `Rendering` adds the
configuration and the rendered files.

This module never writes files or starts processes. The same code can therefore be used for the
running release, the next start, an update and a dry run of a new configuration.
"""

from __future__ import annotations

import dataclasses
import math
import os
import signal
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any, Final, Protocol, TypedDict

from msgspec import Struct, field
from msgspec.structs import replace

from hart.config.declared_types import convert_to_declared_types
from hart.config.layers import Schema, host_layers, layered
from hart.config.misread_values import refuse_misread_values
from hart.config.schema import Problem
from hart.config.secret_names import is_internal_secret, is_secret
from hart.config.secret_reference import refuse_other_groups
from hart.image.launch import build_command_template
from hart.image.settings import RUN_IMAGE_HOOK, read_image_settings
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.root import Root
from hart.runtime.assets import parse_assets
from hart.runtime.data_mount import DataMount
from hart.runtime.hook_timeouts import parse_timeouts
from hart.runtime.host_paths import parse_host_paths
from hart.runtime.image_view import ImageView
from hart.runtime.listen import parse_listen
from hart.runtime.private_view import PrivateView
from hart.runtime.processes import get_hook_name, get_log_name
from hart.runtime.resource_limits import Containment, build_containment
from hart.runtime.view import View
from hart.template.engine import compile_template
from hart.toml import loads
from steadlib.errors import ConfigError, FormatError, InputError, ServiceError
from steadlib.fields import Fields
from steadlib.files import read_optional
from steadlib.limits import DRAIN_MAX_S, SHUTDOWN_TIMEOUT_S, TEMPLATES_MAX, TOML_MAX
from steadlib.linux.account import Account, clean_environment
from steadlib.linux.service_user import resolve_service_account
from steadlib.text import decode_text
from supervisor.base.journal.writer import Journal
from supervisor.model.aws_role import build_role_environment
from supervisor.model.groups.census import GroupMember, Sys
from supervisor.model.groups.config import NO_REVISION, ConfigDocument, GroupConfigs
from supervisor.model.groups.exposed_ports import resolve_exposed_ports
from supervisor.model.groups.replacements import Replacements
from supervisor.model.groups.web_table import (
    WEB_KEY,
    WebTable,
    choose_web_port,
    has_domains,
    has_web_table,
    read_web_table,
    without_web_table,
)
from supervisor.model.lifecycle.drain import DrainSettings, parse_drain_settings
from supervisor.model.lifecycle.events import ServicePlan
from supervisor.model.lifecycle.probes import Probes, parse_probes
from supervisor.model.lifecycle.processes import ProcessSettings, parse_processes
from supervisor.model.site_access import SiteRestrictions
from supervisor.model.spec.spec import ServiceSpec, Topology
from supervisor.model.template_rendering.config_fallback import AcceptedConfig, apply_newest_valid
from supervisor.model.template_rendering.core.context import TemplateData, collect_exports
from supervisor.model.template_rendering.core.inputs import RenderInputs
from supervisor.model.template_rendering.core.membership import select_membership_paths
from supervisor.model.template_rendering.hook_names import balancer_kind
from supervisor.model.template_rendering.package_schema import load_schema
from supervisor.model.template_rendering.secret_values import (
    NO_SECRETS,
    SecretValues,
    list_quoted_forms,
)
from supervisor.model.template_rendering.secrets import (
    CandidateConfiguration,
    copy_redacted_error,
    make_redactor,
)
from supervisor.model.template_rendering.templates import Templates, load_templates

CLOCK_STEP_S: Final = 0.01  # The amount by which file timestamps may lag behind the clock.


class RenderHost(Protocol):
    """The part of the host that a prepared release depends on.

    `sys` is the host's template data. `can_switch_user` is true if the supervisor runs each service
    as its package's user.
    """

    @property
    def root(self) -> Root: ...
    @property
    def installed_packages(self) -> InstalledTree: ...
    @property
    def sys(self) -> Sys: ...
    @property
    def can_switch_user(self) -> bool: ...
    @property
    def environ(self) -> Mapping[str, str]: ...
    @property
    def journal(self) -> Journal: ...
    @property
    def group_configs(self) -> GroupConfigs: ...
    @property
    def replacements(self) -> Replacements: ...
    @property
    def site_restrictions(self) -> SiteRestrictions: ...


class PreparedRelease(Struct, frozen=True, kw_only=True):
    """A release that is ready to be configured and run.

    `process` is the name of an additional process, or empty for the main process.
    """

    package: InstalledPackage
    service_dir: Path
    account: Account
    env: Mapping[str, str]
    templates: Templates
    probes: Probes
    plan: ServicePlan
    schema: Schema | None
    default_config: str
    stop_signal: int
    containment: Containment
    hook_timeouts: Mapping[str, float] = field(default_factory=dict)  # The package's hook timeouts.
    drain: DrainSettings = DrainSettings()  # The package's drain settings.
    # The mount that gives a second service of the same package its own data directory.
    data_mount: DataMount | None = None
    private_view: PrivateView | None = None  # This includes the data mount.
    image_view: ImageView | None = None
    # The processes other than the main process.
    processes: Mapping[str, ProcessSettings] = field(default_factory=dict)
    process: str = ""
    # Templates for the addresses whose listening sockets are passed to the process.
    listen: tuple[str, ...] = ()
    # Whether the templates receive the routes of all services (see groups/web_routes.py).
    receives_routes: bool = False
    # Maps request paths to directories in the package.
    assets: Mapping[str, str] = field(default_factory=dict)
    # The same for the directories that the reverse proxy serves in place of the program.
    static: Mapping[str, str] = field(default_factory=dict)
    # Whether this runs alongside another instance, which uses the default log and files.
    is_second_instance: bool = False

    @property
    def view(self) -> View | None:
        """The mounts with which the release's processes, hooks and checks run."""
        if self.image_view is not None:
            new_privileges = self.containment.new_privileges
            hook_view = replace(self.image_view.hook_view, new_privileges=new_privileges)
            return dataclasses.replace(
                self.image_view, hook_view=hook_view, joined_instances=(self.log_name,)
            )
        if self.private_view is None:
            return self.data_mount
        return replace(self.private_view, new_privileges=self.containment.new_privileges)

    @property
    def declared_binds(self) -> set[str]:
        return {*self.package.metadata.binds, *self.package.metadata.binds_optional}

    @property
    def program(self) -> Path:
        """The path of the rendered file to execute."""
        if self.process:
            return self.service_dir / f"hooks/{get_hook_name(self.process)}"
        return self.service_dir / "run"

    @property
    def opens_own_ports(self) -> bool:
        """Whether the process opens its own ports and shares them with its next instance."""
        return self.plan.overlap and not self.listen

    @property
    def log_name(self) -> str:
        """The name of the log that receives the output of the process."""
        return get_log_name(self.process, is_second_instance=self.is_second_instance)

    def get_process_file(self, name: str) -> Path:
        """Return the path of a per-process file in the service's directory."""
        parts = [name]
        if self.process:
            parts.append(self.process)
        if self.is_second_instance:
            parts.append("2")
        return self.service_dir / "-".join(parts)

    def render_listen_addresses(self, context: TemplateData) -> list[str]:
        """Return the addresses on which Stead listens for the service.

        Templates that render to an empty string are skipped. Raise TemplateError if rendering
        fails.
        """
        source_name = f"service.toml of {self.package.ident}"
        strict = self.package.metadata.strict_templates
        addresses: list[str] = []
        for text in self.listen:
            template = compile_template(text, name=source_name, strict=strict, hook=False)
            if address := template.render(context).strip():
                addresses.append(address)
        return addresses


class Rendering(Struct, frozen=True, kw_only=True):
    """The configuration of a prepared release and the files rendered from it.

    `origins` maps each dotted key to the layer that set it. `cfg` contains references to secrets,
    whereas `context` and `files` contain their values.
    """

    cfg: Mapping[str, Any]
    origins: Mapping[str, str]
    context: TemplateData
    files: Mapping[str, bytes]
    digests: Mapping[str, str]
    inputs: RenderInputs | None  # None unless the schema marks keys that need no restart.
    membership: Mapping[str, Any] = field(default_factory=dict)  # See core/membership.py.
    # The members of each bind from which the files were rendered.
    binds: Mapping[str, Sequence[GroupMember]] = field(default_factory=dict)
    term: int = 0  # This member's lease token as rendered, or 0 if it is not the leader.
    # Whether the templates received empty values because there is no leader.
    has_placeholder_leader: bool = False
    secret_paths: frozenset[str] = frozenset()  # The files that contain a secret.
    relayed_groups: frozenset[str] = frozenset()  # The bound groups that have a relay.

    @property
    def bound_leaders(self) -> dict[str, str]:
        """The member ID of each satisfied bind's leader, or "" if the bind has no leader."""
        views = self.membership.get("bind", {}).items()
        return {name: (view["leader"] or {}).get("member_id", "") for name, view in views if view}


def prepare_release(
    host: RenderHost, spec: ServiceSpec, package: InstalledPackage
) -> PreparedRelease:
    """Load the parts of a package that do not depend on its configuration.

    Raise FormatError, TemplateError or ServiceError if the package is invalid.
    """
    metadata = package.metadata
    _check_is_service(package)
    config_from = Path(spec.config_from) if spec.config_from else None
    account = choose_account(host.root, spec, package, can_switch=host.can_switch_user)
    templates = load_templates(
        package.path, config_from=config_from, strict=metadata.strict_templates
    )
    image = read_image_settings(metadata)
    if image is not None:
        binds = {**metadata.binds, **metadata.binds_optional}
        text = build_command_template(image, binds, list(filter(templates.uses_relay, binds)))
        command = compile_template(text, name=RUN_IMAGE_HOOK, strict=False, hook=True)
        templates = replace(templates, templates={**templates.templates, RUN_IMAGE_HOOK: command})
    source_name = f"service.toml of {package.ident}"
    settings = loads(metadata.service, thing=source_name) if metadata.service else {}
    probes = parse_probes(
        settings,
        templates.hooks,
        interval_s=spec.health_check_interval_s,
        subject=source_name,
        exposes_ports=bool(metadata.exposes) and not spec.is_job,
    )
    drain = parse_drain_settings(settings, thing=source_name)
    timeouts = parse_timeouts(settings.get("timeouts", {}), subject=source_name)
    default_config = _read_default_config(package, config_from)
    schema = load_schema(metadata)
    processes = parse_processes(settings, new_privileges=spec.new_privileges, subject=source_name)
    membership_paths = select_membership_paths(
        templates.templates,
        is_habitat_package=not metadata.strict_templates,
        has_workers=any(process.schedule is None for process in processes.values()),
    )
    base_env = clean_environment(host.environ, account)
    return PreparedRelease(
        package=package,
        service_dir=host.root.service(spec.name),
        account=account,
        env={
            **base_env,
            **host.installed_packages.environment(package, base_env),
            **build_role_environment(spec.aws_role, host.root.service(spec.name)),
        },
        templates=replace(templates, membership_paths=membership_paths),
        probes=probes,
        plan=build_service_plan(
            spec,
            metadata.shutdown_timeout_s,
            templates.hooks,
            probes,
            drain,
            timeouts,
            overlap=Fields(settings, source_name).flag("overlap", False)
            and (image is None or image.may_overlap),
            hooks_overlap=Fields(settings, source_name).flag("overlap", True),
        ),
        schema=schema,
        default_config=default_config,
        stop_signal=parse_signal(
            None if image else metadata.shutdown_signal,  # The launcher translates SIGTERM.
            subject=f"SHUTDOWN_SIGNAL of {package.ident}",
        ),
        containment=build_containment(
            settings, spec.limits, new_privileges=spec.new_privileges, subject=source_name
        ),
        hook_timeouts=timeouts,
        drain=drain,
        data_mount=build_data_mount(host.root, spec, package),
        private_view=build_private_view(host.root, spec, package, account),
        image_view=build_image_view(host.root, spec, package, account),
        processes=processes,
        listen=parse_listen(settings, thing=source_name),
        receives_routes=Fields(settings, source_name).flag("routes", False),
        assets=parse_assets(settings, subject=source_name),
        static=parse_assets(settings, subject=source_name, key="static"),
    )


def _check_is_service(package: InstalledPackage) -> None:
    metadata = package.metadata
    if not metadata.is_service and metadata.bundle is not None:
        raise ServiceError(
            str(package.ident),
            "is a bundle, not a service",
            next=f"stead svc load {package.ident.family}",
        )
    if not metadata.is_service:
        raise ServiceError(
            str(package.ident),
            "is not a service: it has no run hook",
            next="load a package that has a run hook",
        )


def _read_default_config(package: InstalledPackage, config_from: Path | None) -> str:
    """Return the default.toml in `config_from` if there is one, and otherwise the package's."""
    if (
        config_from is not None
        and (override := read_optional(config_from / "default.toml", limit=TOML_MAX)) is not None
    ):
        return decode_text(override, subject=str(config_from / "default.toml"))
    return package.metadata.default_config


def prepare_extra_process(
    spec: ServiceSpec, prepared: PreparedRelease, process: str
) -> PreparedRelease:
    """Adapt a prepared release for an additional process, given that process's spec."""
    process_name, _, _ = process.partition(".")  # The instance "worker.2" belongs to "worker".
    settings = prepared.processes[process_name]
    if settings.stop_signal:
        signum = parse_signal(settings.stop_signal, subject=f"stop signal of {process}")
        if view := prepared.image_view:  # The launcher translates SIGTERM.
            prepared = replace(prepared, image_view=dataclasses.replace(view, stop_signal=signum))
        else:
            prepared = replace(prepared, stop_signal=signum)
    timeout_s = settings.stop_timeout_s
    plan = build_service_plan(
        spec,
        prepared.package.metadata.shutdown_timeout_s if timeout_s is None else timeout_s,
        hooks=frozenset(),
        probes=settings.probes,
        drain=DrainSettings(wait_s=0.0),
        hook_timeouts={},
    )
    release = replace(prepared, process=process, processes={}, listen=(), is_second_instance=False)
    return replace(release, probes=settings.probes, plan=plan, containment=settings.containment)


def choose_account(
    root: Root, spec: ServiceSpec, package: InstalledPackage, *, can_switch: bool
) -> Account:
    """Return the account with which a service runs a package, or raise ServiceError."""
    user, group = package.metadata.svc_user, package.metadata.svc_group
    isolate = spec.isolate or read_image_settings(package.metadata) is not None
    return resolve_service_account(
        root.service(spec.name), user, group, isolate=isolate, can_switch=can_switch
    )


def build_image_view(
    root: Root, spec: ServiceSpec, package: InstalledPackage, account: Account
) -> ImageView | None:
    """Return the view of a package with an image, whose hooks always have a private view."""
    if (image := read_image_settings(package.metadata)) is None:
        return None
    hook_view = build_private_view(root, dataclasses.replace(spec, isolate=True), package, account)
    if hook_view is None:
        raise ServiceError(
            str(package.ident),
            "contains an image, which needs a user of its own",
            next="run Stead as root; the image itself gets no privileges on the host",
        )
    return ImageView(
        image=image,
        hook_view=hook_view,
        stop_signal=parse_signal(image.stop_signal, subject=f"stop signal of {package.ident}"),
        needs_service_group=bool(spec.aws_role) or (package.path / "config").exists(),
    )


def build_private_view(
    root: Root, spec: ServiceSpec, package: InstalledPackage, account: Account
) -> PrivateView | None:
    """Return the view of an isolated service, or None if it sees the whole host."""
    if not spec.isolate or account.uid is None:
        return None
    if spec.share_data and spec.instance:
        raise ConfigError(
            f"service {spec.name}",
            "cannot be isolated while it shares the data of another service",
            next="load it with --no-share-data or with --no-isolate",
        )
    subject = f"service.toml of {package.ident}"
    settings = loads(package.metadata.service or "", thing=subject)
    packages = [root.package(ident) for ident in (package.ident, *package.metadata.tdeps)]
    if Fields(settings, subject).flag("routes", False):
        packages = [root.pkgs]  # A reverse proxy serves the assets of other packages.
    paths = parse_host_paths(settings, subject=subject)
    for path in (*paths.readable, *paths.writable):
        # Root mounts the path, so the permissions of its parents would not protect it.
        if Path(path).resolve().is_relative_to(root.path.resolve()):
            raise ConfigError(
                subject,
                f"asks for {path}, which belongs to Stead or to another service",
                next=f"keep shared files outside {root.path}",
            )
    return PrivateView(
        root=root.path,
        service_dir=root.service(spec.name),
        packages=tuple(packages),
        paths=paths,
        data_mount=build_data_mount(root, spec, package),
        new_privileges=build_containment(
            settings, {}, new_privileges=spec.new_privileges, subject=subject
        ).new_privileges,
    )


def build_data_mount(root: Root, spec: ServiceSpec, package: InstalledPackage) -> DataMount | None:
    """Return the mount that gives a package's second service its own data directory.

    A package's data symlinks point to the data directory of the service that is named after the
    package. A service with another name therefore gets its own data mounted over that path. Return
    None if the service needs no such mount.
    """
    if not spec.instance or spec.share_data or not declares_data(package):
        return None
    return DataMount(root.service(spec.name) / "data", root.service(package.ident.name) / "data")


def declares_data(package: InstalledPackage) -> bool:
    """Return whether a package declares data that its program writes next to its code."""
    service_toml = package.metadata.service
    return service_toml is not None and "data" in loads(
        service_toml, thing=f"service.toml of {package.ident}"
    )


def compute_cache_key(release: Path, spec: ServiceSpec, *, read_at: float = math.inf) -> object:
    """Return a key that changes whenever the package must be read and prepared again.

    Return None if the release cannot be cached. This is the case in development (`config_from`), or
    if a file may have changed since `read_at`, the Unix time at which the package was read.
    """
    if spec.config_from:
        return None
    stamps: list[tuple[str, int, int, int, int]] = []
    directories = [str(release)]
    # The service user's ID may have changed.
    for path in (str(release), "/etc/passwd", "/etc/group"):
        with suppress(OSError):
            stamps.append(_stamp_file(path, os.lstat(path)))
    # Stamp the metadata files at the top level, and everything below hooks/ and config/. The list
    # grows as subdirectories are found.
    for directory in directories:
        with suppress(OSError), os.scandir(directory) as entries:
            for entry in entries:
                if not entry.is_dir(follow_symlinks=False):
                    stamps.append(_stamp_file(entry.path, entry.stat(follow_symlinks=False)))
                elif directory != directories[0] or entry.name in ("hooks", "config"):
                    directories.append(entry.path)
        if len(stamps) > TEMPLATES_MAX * 2:
            return None
    latest_change_ns = max(ctime_ns for *_, ctime_ns in stamps)
    if latest_change_ns < (read_at - CLOCK_STEP_S) * 1e9:
        return spec, stamps
    return None


def _stamp_file(path: str, stat: os.stat_result) -> tuple[str, int, int, int, int]:
    return path, stat.st_ino, stat.st_size, stat.st_mtime_ns, stat.st_ctime_ns


def build_service_plan(
    spec: ServiceSpec,
    package_timeout_s: float | None,
    hooks: frozenset[str],
    probes: Probes,
    drain: DrainSettings,
    hook_timeouts: Mapping[str, float],
    *,
    overlap: bool = False,
    hooks_overlap: bool = False,
) -> ServicePlan:
    """Build the plan for the service's state machine.

    The stop timeout and drain time are taken from the spec, the package or the defaults, in that
    order.
    """
    stop_timeouts = (spec.shutdown_timeout_s, package_timeout_s, SHUTDOWN_TIMEOUT_S)
    merged_timeouts = {**hook_timeouts, **spec.hook_timeouts}
    # A longer hook timeout also extends the drain.
    pre_stop_s = 0.0
    if "pre-stop" in merged_timeouts:
        pre_stop_s = merged_timeouts["pre-stop"] or DRAIN_MAX_S  # A timeout of 0 means no limit.
    # Only one instance may be the leader, and it must learn at once that it no longer is.
    may_keep_old_instance = not spec.is_job and spec.topology is not Topology.LEADER
    return ServicePlan(
        init="init" in hooks or "release" in hooks,
        post_run="post-run" in hooks,
        pre_stop="pre-stop" in hooks,
        post_stop="post-stop" in hooks,
        drained="drained" in hooks,
        **balancer_plan(spec, hooks),
        ready_probe=probes.ready is not None and not probes.notifies_ready,
        notifies_ready=probes.notifies_ready,
        health_check=probes.health is not None,
        ready_deadline_s=probes.ready_deadline_s,
        health_failures=probes.health_failures,
        health_successes=probes.health_successes,
        restart_after=resolve_restart_after(spec, probes),
        drain_s=spec.drain_s if spec.drain_s is not None else drain.wait_s,
        drain_timeout_s=max(drain.timeout_s, pre_stop_s),
        stop_timeout_s=next(timeout for timeout in stop_timeouts if timeout is not None),
        overlap=overlap and may_keep_old_instance,
        hooks_overlap=hooks_overlap and may_keep_old_instance and "release" in hooks,
        job=spec.is_job,
        run_timeout_s=spec.run_timeout_s,
    )


class BalancerPlan(TypedDict):
    balancer: bool
    deregister_s: float


def balancer_plan(spec: ServiceSpec, hooks: frozenset[str]) -> BalancerPlan:
    """Return the plan fields that depend on the service's load balancers."""
    return {
        "balancer": balancer_kind(hooks) is not None or bool(spec.load_balancers),
        "deregister_s": max((balancer.drain_s for balancer in spec.load_balancers), default=0.0),
    }


def resolve_restart_after(spec: ServiceSpec, probes: Probes) -> int:
    """Return the operator's `restart_after` setting, falling back to the package's."""
    return probes.restart_after if spec.restart_after is None else spec.restart_after


def parse_signal(name: str | None, *, subject: str) -> int:
    """Convert a string such as `TERM`, `SIGTERM` or `15` to a signal (default SIGTERM)."""
    text = (name or "TERM").strip().upper()
    try:
        if text.isdecimal() and int(text) in signal.valid_signals():
            return int(text)
        return signal.Signals[f"SIG{text.removeprefix('SIG')}"]
    except KeyError, ValueError:
        raise FormatError(subject, f"{text[:32]!r} is not a signal") from None


def collect_layers(
    host: RenderHost, spec: ServiceSpec, prepared: PreparedRelease, document: ConfigDocument | None
) -> list[tuple[str, Mapping[str, object]]]:
    """Return the named configuration layers, from lowest to highest precedence."""
    layers = host_layers(
        prepared.package.ident,
        prepared.default_config,
        spec.name,
        host.environ,
        host.root.user_config(spec.name),
    )
    if document is not None:
        layers.append(
            (
                f"version {document.version} of {spec.service_group}",
                document.parse_table(spec.service_group),
            )
        )
    return layers


def merge_and_validate_config(
    host: RenderHost,
    spec: ServiceSpec,
    prepared: PreparedRelease,
    document: ConfigDocument | None,
    secrets: SecretValues = NO_SECRETS,
) -> tuple[dict[str, object], dict[str, str]]:
    """Return the merged configuration and the layer that set each dotted key.

    Raise ConfigError if the package's schema rejects the configuration or one of its secrets.
    """
    cfg, origins = layered(collect_layers(host, spec, prepared, document))
    refuse_non_finite(cfg, str(spec.service_group))
    refuse_other_groups(cfg, str(spec.service_group))
    build_web_table(spec, prepared, cfg)  # This raises ConfigError if the table is invalid.
    # The `[web]` routing table belongs to Stead, so it is hidden from the package's schema.
    web_section = (
        {WEB_KEY: cfg[WEB_KEY]} if has_web_table(cfg) and not defines_web_key(prepared) else {}
    )
    if web_section:
        cfg = without_web_table(cfg)
    if prepared.schema is not None:
        cfg = convert_to_declared_types(cfg, prepared.schema)
        problems = prepared.schema.check(cfg, values=secrets.values)
        if problems:
            error = _build_schema_error(spec, prepared, problems)
            raise redact_error(host, error, prepared, cfg, secrets)
    return {**cfg, **web_section}, origins


def check_for_misread_values(
    host: RenderHost, spec: ServiceSpec, prepared: PreparedRelease, document: ConfigDocument | None
) -> None:
    """Raise ConfigError if a new service or configuration has a value that would be misread."""
    refuse_misread_values(
        prepared.package.metadata,
        *layered(collect_layers(host, spec, prepared, document)),
        group=str(spec.service_group),
        service_dir=host.root.service(spec.name),
    )


def _build_schema_error(
    spec: ServiceSpec, prepared: PreparedRelease, problems: Sequence[Problem]
) -> ConfigError:
    """Build an error that lists the first five schema violations and suggests a command."""
    summary = "; ".join(
        f"{problem.key}: {problem.message}" if problem.key else problem.message
        for problem in problems[:5]
    )
    missing = [problem.key for problem in problems if problem.is_missing]
    suggestion = (
        suggest_set_command(str(spec.service_group), missing[0])
        if missing
        else f"stead config show {spec.service_group}"
    )
    if any(problem.key == WEB_KEY for problem in problems) and not defines_web_key(prepared):
        suggestion = (
            "to put the service behind the reverse proxy: stead config apply "
            f"{spec.service_group} {WEB_KEY}.domains=shop.example.org"
        )
    # If the only problems are missing keys, list them in a machine-readable form as well.
    error_details = (
        {"missing": " ".join(missing), "group": str(spec.service_group)}
        if len(missing) == len(problems)
        else {}
    )
    return ConfigError(
        f"configuration of {spec.service_group}", summary, next=suggestion, **error_details
    )


def defines_web_key(prepared: PreparedRelease) -> bool:
    """Return whether the package defines its own `web` key (see groups/web_table.py)."""
    declared = prepared.schema.keys() if prepared.schema is not None else frozenset[str]()
    return WEB_KEY in declared or WEB_KEY in _parse_defaults(prepared.default_config)


@lru_cache(maxsize=64)
def _parse_defaults(default_config: str) -> Mapping[str, object]:
    return loads(default_config, thing="default.toml")


def build_web_table(
    spec: ServiceSpec, prepared: PreparedRelease, cfg: Mapping[str, Any]
) -> WebTable | None:
    """Return the service's domains and paths, or None if it has none.

    Raise ConfigError if they cannot be used.
    """
    if not has_domains(cfg) or defines_web_key(prepared):
        return None
    subject = f"configuration of {spec.service_group}, [{WEB_KEY}]"
    port = choose_web_port(collect_exports(prepared.package.metadata, cfg))
    if not port:
        raise ConfigError(
            subject,
            f"{prepared.package.ident.family} exports no port",
            next='add the line port = "port" to the [exports] table of the plan, and do not make '
            "the port a secret",
        )
    assets = tuple(
        (path, str(prepared.package.path / directory))
        for path, directory in prepared.assets.items()
    )
    paths = prepared.image_view.image.static if prepared.image_view else prepared.static
    static = tuple(sorted(paths, key=len, reverse=True))
    return replace(read_web_table(cfg[WEB_KEY], subject), port=port, assets=assets, static=static)


def list_exposed_ports(prepared: PreparedRelease, cfg: Mapping[str, object]) -> list[int]:
    """Return the ports that the package exposes with a configuration."""
    metadata = prepared.package.metadata
    return resolve_exposed_ports(
        metadata.exposes,
        defaults=collect_exports(metadata, _parse_defaults(metadata.default_config)),
        exports=collect_exports(metadata, cfg),
    )


def suggest_set_command(group: str, key: str) -> str:
    """Return the command that sets a missing key."""
    if is_secret(key):
        option = " --generate" if is_internal_secret(key) else ""
        return f"stead config apply --secret {group} {key}{option}"
    return f"echo '{key} = \"VALUE\"' | stead config apply {group}"


def redact_error(
    host: RenderHost,
    error: InputError,
    prepared: PreparedRelease,
    cfg: Mapping[str, object],
    secrets: SecretValues,
) -> InputError:
    """Return the error with all non-public values redacted.

    This is necessary because every host displays the reason why a configuration was rejected.
    """
    configured = CandidateConfiguration(prepared, cfg, list_quoted_forms(secrets.values.values()))
    return copy_redacted_error(error, make_redactor(configured, host.journal.redactor))


def configure_newest(
    host: RenderHost,
    spec: ServiceSpec,
    prepared: PreparedRelease,
    groups: GroupConfigs,
    *,
    min_version: int = NO_REVISION,
    pinned_version: int | None = None,
    pinned_hash: str = "",
) -> AcceptedConfig[tuple[dict[str, object], dict[str, str]]]:
    """Merge and validate the newest valid document of version `min_version` or later."""
    return apply_newest_valid(
        groups.candidates(spec.service_group, min_version, pinned_version, pinned_hash),
        lambda document: merge_and_validate_config(host, spec, prepared, document),
    )


def refuse_non_finite(cfg: Mapping[str, object], group: str) -> None:
    if (key := find_non_finite(cfg)) is not None:
        raise ConfigError(
            f"configuration of {group}",
            f"{key}: nan and inf are not supported, because they cannot be represented in JSON or "
            "sent to other hosts",
        )


def find_non_finite(value: Any, key: str = "") -> str | None:
    """Return the dotted key of an infinite or NaN float (which TOML allows), or None."""
    if isinstance(value, float):
        return None if math.isfinite(value) else key
    if isinstance(value, Mapping):
        items = list(value.items())
    elif isinstance(value, list):
        items = list(enumerate(value))
    else:
        return None
    for name, item in items:
        bad_key = find_non_finite(item, f"{key}.{name}" if key else str(name))
        if bad_key is not None:
            return bad_key
    return None


def hook_environment(prepared: PreparedRelease) -> dict[str, str]:
    """Return the service's environment with STEAD_START_ID added, for running a hook.

    The holder uses that variable to find hooks left behind by a supervisor that has exited.
    """
    environment = dict(prepared.env)
    if start_id := os.environ.get("STEAD_START_ID"):
        environment["STEAD_START_ID"] = start_id
    return environment
