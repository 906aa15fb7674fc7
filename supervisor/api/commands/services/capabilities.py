"""Warn about the requested settings that this host cannot enforce."""

from __future__ import annotations

from hart.installed.tree import InstalledPackage
from hart.runtime.resource_limits import parse_limits
from hart.toml import loads
from supervisor.api.host import Host
from supervisor.base.control import progress
from supervisor.base.control.client import ProgressCallback
from supervisor.holder.cgroup import describe_missing_limits
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.template_rendering.release import choose_account
from supervisor.service.isolation.notices import list_isolation_gaps
from supervisor.service.status import list_unenforced_settings


def get_missing_limits(host: Host) -> dict[str, str] | None:
    return host.holder.info.missing_limits if host.holder.info is not None else None


def warn_about_unenforced_settings(
    host: Host, spec: ServiceSpec, package: InstalledPackage | None, say: ProgressCallback
) -> None:
    """Warn about the settings that a loaded service runs without, or will start without."""
    limits = dict(spec.limits)
    if package is not None and package.metadata.service:
        subject = f"service.toml of {package.ident}"
        table = loads(package.metadata.service, thing=subject).get("limits", {})
        limits = parse_limits(table, subject=subject) | limits
    warnings = describe_missing_limits(limits, get_missing_limits(host) or {})
    if package is not None and spec.isolate:
        account = choose_account(host.root, spec, package, can_switch=host.can_switch_user)
        warnings += map(str, list_isolation_gaps(account, package.metadata.svc_user))
    warnings += map(str, host.firewall.list_notices(spec))
    if (service := host.services.get(spec.name)) is not None:
        warnings += list_unenforced_settings(service)
    for warning in dict.fromkeys(warnings):
        say(progress.warning(f"{spec.name}: {warning}"))
