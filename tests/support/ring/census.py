"""Factories for census entries (members of a service group) and for a sample package with binds."""

from __future__ import annotations

from pathlib import Path

from hart.ident import Ident
from hart.metafiles import Metadata
from hart.runtime.package_view import PackageView
from hart.target import Target
from supervisor.model.groups.census import (
    GroupMember,
    Sys,
)
from supervisor.model.spec.spec import ServiceGroup


def make_group_member(
    host: str = "h1", service: str = "redis", *, serving: bool = True, **exports: object
) -> GroupMember:
    return GroupMember(
        group=ServiceGroup(service, "default"),
        pkg=Ident("t", service, "1.0", "20260101000000"),
        sys=Sys(version="1", member_id=host, ip="10.0.0.1", hostname=host),
        exports=exports,
        serving=serving,
    )


METADATA = Metadata(
    ident=Ident("t", "web", "1.0", "20260101000000"),
    target=Target.X86_64_LINUX,
    binds={"redis": ("port",)},
    binds_optional={"cache": ("port", "host")},
    exports={"port": "http.port", "gone": "no.such.key"},
)


def make_package_view() -> PackageView:
    """Return the sample package as templates see it."""
    return PackageView(
        metadata=METADATA,
        path=Path("/hab/pkgs/x"),
        svc_path=Path("/hab/svc/web"),
        user="u",
        group="g",
        env={"A": "1"},
    )
