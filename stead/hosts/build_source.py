"""The description of what a build machine is to build."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct

from stead.hosts.login import Login


class PlanChoice(NamedTuple):
    """The options --image, --native, --accept and --no-sandbox."""

    image: str = ""
    native: bool = False
    accepted: tuple[str, ...] = ()
    sandbox: bool = True

    @property
    def changes_plan(self) -> bool:
        return bool(self.image or self.native)


class BuildSource(Struct, frozen=True, kw_only=True):
    """A directory to build, and the settings of its project or fleet.

    Attributes:
        name: The name of the directory's lock and caches on the build machine.
        has_chosen_builder: Whether the user has named the build machine.
        glibc_by_host: The versions of glibc on which the package must run.
        glibc_advice: What to do if the package needs a newer one. `{login}` stands for that host.
        check_plan: Raises an error if the plan, once it exists, must not be built.
        sandbox: Whether the steps must run in a sandbox. STEAD_NO_SANDBOX also turns it off.
        is_brief: Whether to omit the progress of a build that goes well.
        refused_faults: The findings that fail the build. See builder/execution/faults.py.
        provided_keys: The configuration keys that the deployment sets.
        service_group: The group that a fleet runs the package in, for use in messages.
        ignored_sources: The files that the steps can package although Git ignores them.
        held_packages: The dependencies that keep the collation library of a running PostgreSQL.
    """

    origin: str
    name: str
    directory: Path
    user_name: str
    depot_url: str = ""
    has_chosen_builder: bool = False
    glibc_by_host: Mapping[Login, str] = {}
    glibc_advice: str = ""
    check_plan: Callable[[], None] = lambda: None
    sandbox: bool = True
    is_brief: bool = False
    refused_faults: tuple[str, ...] = ()
    provided_keys: tuple[str, ...] = ()
    service_group: str = ""
    ignored_sources: tuple[str, ...] = ()
    held_packages: tuple[str, ...] = ()
