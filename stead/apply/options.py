"""The options of `stead apply`, which a rollback and the removal of a host also use."""

from __future__ import annotations

from collections.abc import Callable

from msgspec import Struct

from stead.apply.outdated_checkout import Clone
from stead.apply.packages.releases import BuildOptions
from stead.plan.fleet_plan import FleetPlan
from stead.plan.restore_plan import RestorePlan
from supervisor.fleet.core.project_history import Command


class ApplyOptions(Struct, frozen=True, kw_only=True):
    root: str | None
    dry_run: bool
    yes: bool
    can_prompt: bool
    as_json: bool
    wait_s: float
    rotated_secrets: tuple[str, ...] = ()
    earlier_secrets: dict[str, int] = {}  # For a rollback, the version of each GROUP:KEY.
    retry: bool = False
    clone: Clone | None = None  # None if the file is not in Git.
    builds: BuildOptions = BuildOptions()
    restore: RestorePlan | None = None  # The data that is restored together with the revision.
    confirms_only_risks: bool = False  # Whether a plan without removals runs unasked.
    is_rollback: bool = False  # The user has asked for an older revision, so none is outdated.
    requires_upgrade: bool = False  # Whether a failed upgrade of Stead fails the command.
    expels_hosts: bool = True  # False if the caller takes the former hosts out of the ring.
    holds_fleet_mutex: bool = False  # Whether the caller holds the fleet's mutex.
    projects: tuple[str, ...] = ()  # The owners in the stead.toml beside a fleet file.
    command: Command = Command.UP  # What a project's history shows for the revision.
    author: str = ""  # Who publishes a revision that has no checkout, if not the login's user.
    # It gets each plan after the confirmation, and may still wait or refuse.
    before_steps: Callable[[FleetPlan], None] = lambda _: None
