"""Find or build the release of each plan, and make sure that the depot has every release.

For each plan, the first of these applies:

1. The command names the release, as a rollback does.
2. Another environment has built the same sources, and the command promotes from it.
3. The fleet has built the same sources (see plan/build_records.py), and the depot, a host or a
   backup has them.
4. The plan is built.

A running PostgreSQL keeps its collation library in each case (see postgresql_collation.py).

Nothing here changes what runs. An upload only adds a release to the depot's `unstable` channel.
A dry run uploads and builds nothing, and gives an unbuilt plan a placeholder as its release.

A *plan* is a service's build recipe. A `Build` records which release was built from which hash of
the sources, and `Records` has the builds and the keys that have signed them.

A plan is the user's own or *shipped* with Stead. Its sources have two hashes: `key` covers what the
commit determines, and `local_hash` what may differ between clones, such as files that Git ignores,
or the files of a shipped plan. A *pinned* release is one that the command names.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from builder.execution.faults import Fault
from hart.ident import Ident
from hart.target import host_target
from stead.apply.packages.build_machines import BuildMachines, HostAccess, HostStore
from stead.apply.packages.postgresql_collation import (
    Server,
    build_change_error,
    fetch_collation,
    find_server,
    list_holds,
)
from stead.apply.ring import Ring
from stead.files.combined_errors import refuse_all
from stead.files.completed_fleet import FleetWithBackups
from stead.files.fleet_file import make_unbuilt_ident
from stead.hosts.build_source import PlanChoice
from stead.hosts.plan_files import flatten
from stead.plan.build_records import (
    EARLIER_PER_PROJECT_MAX,
    DeployerKey,
    Records,
    add_saved_records,
    read_records,
    update_records,
    without_keys,
)
from stead.plan.configuration import read_config
from stead.plan.implied.postgresql_standbys import (
    needs_synchronous_release,
    refuse_asynchronous_promotion,
)
from stead.plan.implied.redis_durability import needs_durable_release
from stead.plan.lines import PlanLine
from stead.plan.ring_state import RingState
from steadlib.cli.console import say
from steadlib.errors import ConflictError, NotFoundError, SteadError, UsageError
from steadlib.listing import summarize_names
from steadlib.spelling import did_you_mean
from supervisor.fleet.core.declaration import Build
from supervisor.fleet.core.owners import FLEET_FILE, format_command
from supervisor.fleet.core.release_choice import is_bundled
from supervisor.fleet.core.status_types import HostSystem
from supervisor.fleet.planning_messages import CheckDepot, ReadCollation

# These load the builder, which a file without plans does not need.
lazy from stead.apply.packages import building, plan_preparation, public_depot_check, source_hash

if TYPE_CHECKING:
    from stead.apply.packages.source_hash import Sources


class Promotion(NamedTuple):
    """Another environment, whose builds this one takes."""

    name: str
    records: Records
    hosts: HostAccess
    accepted_releases: Collection[str]


class BuildOptions(Struct, frozen=True, kw_only=True):
    """What the command line says about builds.

    Attributes:
        rebuilt: The services to build even if their sources are unchanged.
        refreshes: Whether to replace the outdated runtimes.
        accepted: The omissions of generated plans that the user accepts.
        choice: How a project's plan is generated.
        pinned: The releases to use instead of those of the sources, by service.
        depot_url: The depot to which a project uploads its builds.
        removed_keys: The deployer keys to forget, with their builds.
    """

    rebuilt: tuple[str, ...] = ()
    refreshes: bool = False
    accepted: tuple[str, ...] = ()
    sandbox: bool = True
    choice: PlanChoice = PlanChoice()
    pinned: Mapping[str, str] = {}
    depot_url: str = ""
    removed_keys: tuple[str, ...] = ()
    promotion: Promotion | None = None


class Releases(Struct, frozen=True, kw_only=True):
    """The outcome. A dry run shows `lines`, and a real run has already carried them out."""

    idents: Mapping[str, Ident] = {}  # By service.
    records: Records = Records()
    source_paths: tuple[Path, ...] = ()
    lines: tuple[PlanLine, ...] = ()
    notes: tuple[str, ...] = ()
    drift: tuple[str, ...] = ()


def refuse_edits(name: str, edits: Sequence[str]) -> None:
    if edits:
        cause = f"have changed during the build: {summarize_names(edits)}"
        advice = "apply the file again; if the build writes these files, let Git ignore them"
        raise ConflictError(f"the sources of {name}", cause, next=advice)


def describe_ignored_files(name: str, sources: Sources, *, has_ignored_files: bool) -> str:
    """Return why unchanged sources need a build, or refuse one that would lack generated files."""
    may_lack_them = sources.is_built_in_place or not has_ignored_files
    if sources.work_files and may_lack_them and not sources.local_files:
        return "its installed packages or other files that Git ignores differ"
    if not sources.local_files:
        raise ConflictError(
            f"the sources of {name}",
            "lack the files that Git ignores, which their release contains",
            next=f"generate those files; or to deploy without them, add --rebuild {name}",
        )
    return f"the files that Git ignores differ: {summarize_names(sorted(sources.local_files))}"


def list_sources(records: Records, release: str) -> set[str]:
    return {build.sources for build in records.builds if build.release == release}


class ReleaseFinder:
    """The search for one file's releases. `systems` has each service's hosts, by name."""

    def __init__(
        self,
        fleet: FleetWithBackups,
        ring: Ring,
        state: RingState,
        machines: BuildMachines,
        systems: Mapping[str, Mapping[str, HostSystem]],
        options: BuildOptions,
        *,
        is_dry_run: bool,
    ) -> None:
        self._fleet, self._ring, self._state, self._machines = fleet, ring, state, machines
        self._systems, self._options, self._is_dry_run = systems, options, is_dry_run
        records = add_saved_records(
            read_records(state.fleet.declaration, fleet.origin_keys),
            map(fleet.read_saved_record, fleet.saved),
            fleet.origin_keys,
        )
        self._records = without_keys(records, options.removed_keys)
        self._keys: dict[str, DeployerKey] = dict(self._records.keys)
        self._sources: dict[str, Sources] = {}  # By service.
        self._builds_by_hash: dict[str, Build | None] = {}
        self._lines: list[PlanLine] = []
        self._notes: list[str] = []
        self._drift: list[str] = []
        self._missing: set[str] = set()  # The releases that the depot lacks.
        self._outdated: set[str] = set()  # The services whose runtimes are outdated.
        self._replacements: dict[str, str] = {}  # The releases that a refresh has already built.
        self._built: set[str] = set()  # The releases that this command has built.

    def prepare_plans(self) -> None:
        """Generate the missing plans, and refresh the runtimes. Call this first."""
        fleet, options = self._fleet, self._options
        if options.pinned or options.promotion is not None:
            return
        for name, plan in fleet.plans.items():
            if not self._is_dry_run and source_hash.lacks_plan(plan, self._choose_target(name)):
                plan_preparation.generate_plan(self._create_job(name), sandbox=options.sandbox)
        if options.refreshes:
            self._outdated = set(
                plan_preparation.refresh_runtimes(
                    fleet,
                    self._state,
                    self._create_job,
                    sandbox=options.sandbox,
                    is_dry_run=self._is_dry_run,
                )
            )
            if fleet.owner != FLEET_FILE and not self._is_dry_run:
                self._refresh_locked_servers()

    def _refresh_locked_servers(self) -> None:
        """Update a project's servers that their shipped plans cannot update, such as Redis."""
        for name, release in self._state.fleet.declaration.list_built_releases().items():
            if not self._is_locked_server(name, release):
                continue
            recorded = self._find_recorded(name)
            is_current = recorded and recorded.local_hash == self._sources[name].local_hash
            try:
                replacement = plan_preparation.rebuild_server(
                    self._create_job(name),
                    release,
                    has_older_plan=not is_current,
                    sandbox=self._options.sandbox,
                )
            except SteadError as error:
                # The command fails at its end, so that this does not hold up the other updates.
                self._machines.failed_refreshes[name] = error
                continue
            if replacement:
                self._outdated.add(name)
                self._replacements[name] = replacement

    def _is_locked_server(self, name: str, release: str) -> bool:
        """Return whether a server's plan has a lock file, or its release is from Debian."""
        plan = self._fleet.plans.get(name)
        if plan is None or not plan.is_shipped:
            return False
        if not plan.is_included:
            return True
        has_same_version = self._find_recorded(name) is not None
        return has_same_version and plan_preparation.keeps_debian_packages(
            self._create_job(name), release
        )

    def has_new_sources(self) -> bool:
        return any(self._find_recorded(name) is None for name in sorted(self._fleet.plans))

    def run(self) -> Releases:
        fleet, options = self._fleet, self._options
        for name in sorted(set(options.rebuilt) - fleet.plans.keys()):
            cause = f"is not a service with a plan{did_you_mean(name, fleet.plans)}"
            raise UsageError(f"--rebuild {name}", cause)
        recorded = {name: self._find_recorded(name) for name in sorted(fleet.plans)}
        refuse_all(self._find_altered_values())
        # The depot must also keep what runs now: `running` without a plan, and `previous` with one.
        running = dict(self._list_running_releases())
        candidates = [(name, build.release) for name, build in recorded.items() if build]
        previous = list(self._list_previous_builds())
        if isinstance(self._machines.own_depot, HostStore):
            previous = list(dict.fromkeys([*previous, *self._list_earlier_builds()]))
        self._missing = self._list_missing([*candidates, *running.items(), *previous])
        # A rebuild comes first, so that other services with the same plan get its result.
        names = sorted(recorded, key=lambda name: name not in (*options.rebuilt, *self._outdated))
        builds = {name: self._provide(name, recorded[name]) for name in names}
        for name, release in running.items():
            channel = fleet.services[name].spec.channel
            if release in self._missing and not self._restore(name, release, channel):
                advice = f"stead pkg upload FILE --channel {channel}"
                self._drift.append(f"{name}: the depot lacks {release}; next: {advice}")
        for name, release in previous:
            # A new host starts with the running release, and a failed change returns to it.
            if release in self._missing:
                self._restore(name, release)
        refuse_all(self._find_collation_changes(builds))
        current = [build for _, build in sorted(builds.items()) if build is not None]
        return Releases(
            idents={
                name: Ident.parse_full(build.release) if build else self._make_placeholder(name)
                for name, build in builds.items()
            },
            records=self._update_records(current),
            source_paths=tuple(path for item in self._sources.values() for path in item.paths),
            lines=tuple(self._lines),
            notes=tuple(self._notes),
            drift=tuple(self._drift),
        )

    def _update_records(self, current: Sequence[Build]) -> Records:
        earlier, file_keys = self._records, self._fleet.origin_keys
        if not isinstance(self._machines.own_depot, HostStore):
            return update_records(current, earlier, self._keys, file_keys)
        # A series of failed builds must not displace the release that still serves.
        needed = {release for _, release in self._list_previous_builds()}
        builds = sorted(earlier.builds, key=lambda build: build.release not in needed)
        earlier = replace(earlier, builds=tuple(builds))
        return update_records(current, earlier, self._keys, file_keys, EARLIER_PER_PROJECT_MAX)

    def _find_altered_values(self) -> Iterator[SteadError]:
        """Check the hooks of each plan.sh. A pinned release has no sources, and is left out."""
        shell_plans = [name for name, item in self._sources.items() if item.is_built_in_place]
        if not shell_plans or not {Fault.PLAN_MISTAKES, "all"}.isdisjoint(self._options.accepted):
            return
        from stead.apply.packages.hook_quoting_check import (
            find_altered_values,  # This loads the builder.
        )

        for name in shell_plans:
            yield from find_altered_values(self._fleet, name, self._choose_target(name))

    # --- What the fleet has

    def _find_recorded(self, name: str) -> Build | None:
        """Return the build that the command names, or that of a service's sources, or None."""
        builds = self._records.builds
        if release := self._options.pinned.get(name):
            for build in builds:
                if build.release == release:
                    return build
            advice = "check out that revision's commit, and apply the file"
            raise NotFoundError(f"release {release}", "is no longer recorded", next=advice)
        # After a rebuild, the sources have two releases. The one that runs is listed first.
        return next(filter(self._read_sources(name).is_source_of, builds), None)

    def _read_sources(self, name: str) -> Sources:
        """Hash a service's sources, once for all services with the same plan and target."""
        plan, target = self._fleet.plans[name], self._choose_target(name)
        for other, known in self._sources.items():
            if (self._fleet.plans[other], self._choose_target(other)) == (plan, target):
                return self._sources.setdefault(name, known)
        self._sources[name] = self._hash_sources(name)
        return self._sources[name]

    def _hash_sources(self, name: str) -> Sources:
        fleet, plan, target = self._fleet, self._fleet.plans[name], self._choose_target(name)
        try:
            return source_hash.read_sources(plan, fleet.origin, target, fleet.list_own_paths())
        except NotFoundError:
            if not (self._is_dry_run and source_hash.lacks_plan(plan, target)):
                raise
        return source_hash.Sources(files={}, settings={"missing plan": plan.text})

    def _create_job(self, name: str, held_packages: tuple[str, ...] = ()) -> building.BuildJob:
        target, hosts = self._choose_target(name), self._systems[name]
        job = building.BuildJob(self._fleet, self._machines, name, target, hosts, held_packages)
        if self._fleet.owner == FLEET_FILE:
            return job
        config = read_config(self._state.get_group(self._fleet.services[name].spec.service_group))
        return replace(job, stored_keys=tuple(key for key, _ in flatten(config)))

    def _choose_target(self, name: str) -> str:
        """Return the target of a service's hosts. Without any, it is that of the other hosts."""
        targets = {system.target for system in self._systems[name].values()} - {""}
        if len(targets) > 1:
            raise ConflictError(
                f"{self._fleet.source} [service.{name}]",
                f"has hosts with different architectures: {', '.join(sorted(targets))}",
                next="give each architecture its own role and service",
            )
        others = {host.system.target for host in self._state.fleet.hosts} - {""}
        return min(targets or others, default=str(host_target()))

    def _list_running_releases(self) -> Iterator[tuple[str, str]]:
        """Yield the services without a plan that keep their release, and that release."""
        if not self._machines.depot_url:
            return
        for name, service in self._fleet.services.items():
            spec = service.spec
            release = self._state.get_group(spec.service_group).release
            if not release and name in self._fleet.saved:
                release = self._fleet.saved[name].group.release
            is_from_depot = name not in self._fleet.plans and spec.url is None
            is_from_depot = is_from_depot and not is_bundled(spec.ident)
            if release and is_from_depot and Ident.parse(release).satisfies(spec.ident):
                yield name, release

    def _list_previous_builds(self) -> Iterator[tuple[str, str]]:
        """Yield each plan's declared and running releases, which differ until a change is done."""
        declared = self._state.fleet.declaration.list_built_releases()
        for name, service in self._fleet.services.items():
            if name in self._fleet.plans:
                running = self._state.get_group(service.spec.service_group).good_release
                releases = filter(None, (declared.get(name), running))
                yield from ((name, release) for release in releases)

    def _list_earlier_builds(self) -> Iterator[tuple[str, str]]:
        """Yield the recorded releases of each service, to which a rollback can return."""
        for name, declared in self._state.fleet.declaration.list_built_releases().items():
            for build in self._records.builds if name in self._fleet.plans else ():
                if Ident.parse(build.release).family == Ident.parse(declared).family:
                    yield name, build.release

    def _list_missing(self, releases: Sequence[tuple[str, str]]) -> set[str]:
        """Return the releases that the depot lacks. Each is given with its service."""
        if not releases:
            return set()
        hosts_by_release: dict[str, list[str]] = {}
        for name, release in releases:
            hosts_by_release.setdefault(release, []).extend(self._systems[name])
        if isinstance(self._machines.own_depot, HostStore):
            return set(self._machines.own_depot.list_missing(hosts_by_release))
        url, authority = self._machines.depot_url, self._machines.depot_authority
        request = CheckDepot(url=url, authority=authority, releases=sorted(hosts_by_release))
        try:
            missing = self._ring.send(request)
        except SteadError as error:  # A change of a setting needs no depot.
            if self._fleet.plans:
                self._notes.append(f"the depot is not checked: {error}")
            return set()
        return set(missing)

    # --- Providing a release

    def _provide(self, name: str, recorded: Build | None) -> Build | None:
        """Return a service's build, which is then in the depot, or None if a dry run lacks it."""
        if name in self._options.pinned:
            assert recorded is not None
            if not self._is_available(name, recorded):
                advice = "check out its commit, and apply the file to build it again"
                cause = "is neither in the depot nor on a host"
                if self._has_removed_key(recorded.release):
                    cause = "cannot be installed on another host, because its key was removed"
                    command = format_command(self._fleet.owner, "up")
                    advice = f"edit the file's hosts, and run {command}, which builds it again"
                raise NotFoundError(f"release {recorded.release}", cause, next=advice)
            return recorded
        key = self._sources[name].key + self._sources[name].local_hash
        if key not in self._builds_by_hash:
            self._builds_by_hash[key] = self._find_or_build(name, recorded)
        return self._builds_by_hash[key]

    def _find_or_build(self, name: str, recorded: Build | None) -> Build | None:
        """Return the recorded build if it can still be used, and otherwise promote or build one."""
        if name in self._options.rebuilt:
            return self._build(name, "--rebuild asks for it")
        if name in self._outdated:
            return self._build(name, "its runtimes are outdated")
        if self._options.promotion is not None:
            return self._promote(name, self._options.promotion)
        sources = self._sources[name]
        similar = [build for build in self._records.builds if build.sources == sources.key]
        if recorded is None and similar:
            has_ignored_files = any(build.has_ignored_files for build in similar)
            reason = describe_ignored_files(name, sources, has_ignored_files=has_ignored_files)
            return self._build(name, reason)
        if recorded is None:
            is_new = name not in self._state.fleet.declaration.list_built_releases()
            return self._build(name, "it has no release yet" if is_new else "its sources differ")
        if not self._is_available(name, recorded):
            return self._build(name, f"neither the depot nor a host has {recorded.release}")
        if sources.unknown and not self._options.sandbox:  # The sandbox hides such files.
            return self._build(name, sources.unknown)
        # This Stead ships another version of the plan. A new release would restart a database, so
        # only a gain in safety is worth one.
        if self._fleet.plans[name].is_shipped and sources.local_hash != recorded.local_hash:
            if self._options.refreshes and name not in self._machines.failed_refreshes:
                return self._build(name, "your Stead has another plan for it")
            if needs_durable_release(self._fleet, self._state, name):
                return self._build(name, "its release cannot keep every write")
            if any(map(self._is_due_for_standbys, self._list_sharers(name))):
                return self._build(name, "its release can lose commits in a failover")
            self._note_other_plan(name, recorded)
        return recorded

    def _note_other_plan(self, name: str, recorded: Build) -> None:
        if self._fleet.owner != FLEET_FILE:
            return  # A project's file names no plan from which the server could differ.
        self._notes.append(
            f"{name} keeps {recorded.release}, although your Stead has another plan for it; "
            f"to build it again: stead apply fleet.toml --rebuild {name}"
        )

    def _is_due_for_standbys(self, name: str) -> bool:
        """Return whether a PostgreSQL needs a new release, and its hosts are ready for that.

        Hosts of an older Stead cannot name the collation. On AWS, only an apply upgrades them.
        """
        if not needs_synchronous_release(self._fleet, self._state, name):
            return False
        server = find_server(self._fleet, self._state, name)
        return server is None or self._fetch_collation(server, server.release) is not None

    def _list_sharers(self, name: str) -> list[str]:
        """Return the services that get the same build as this one, including itself."""
        key = self._sources[name].key
        return [other for other, sources in self._sources.items() if sources.key == key]

    def _is_available(self, name: str, build: Build) -> bool:
        return build.release not in self._missing or self._restore(name, build.release)

    def _has_removed_key(self, release: str) -> bool:
        return any(build.release == release and not build.keys for build in self._records.builds)

    def _restore(self, name: str, release: str, channel: str = "") -> bool:
        """Copy a release from a host to the depot, and return whether that is possible."""
        depot = self._machines.own_depot
        if isinstance(depot, HostStore) and self._has_removed_key(release):
            return False
        archives = self._machines.find_copy(release, list(self._systems[name])) if depot else None
        if archives is None and isinstance(depot, HostStore) and not self._is_dry_run:
            return depot.install_from_depot(release, self._list_trusted_keys(), self._systems[name])
        if depot is None or archives is None:
            return False
        receiver = "a host" if isinstance(depot, HostStore) else "the depot"
        reason = f"{receiver} lacks it, and {archives.agent.shown_name} has it"
        self._record_line(PlanLine("upload", release, reason))
        if not self._is_dry_run:
            depot.store(archives, self._list_trusted_keys(), self._systems[name], channel)
        self._missing.discard(release)
        return True

    def _promote(self, name: str, promotion: Promotion) -> Build:
        """Return another environment's build of the same sources, and copy it to this depot."""
        key = self._sources[name].key
        builds = [item for item in promotion.records.builds if item.sources == key]
        if self._sources[name].local_files:  # A clean clone promotes whatever was tested.
            builds = list(filter(self._sources[name].is_source_of, builds))
        build = next(iter(builds), None)
        if build is None:
            raise NotFoundError(
                f"the sources of {name}",
                f"have no release in {promotion.name}",
                next=f"check out the commit that {promotion.name} runs, or omit --from",
            )
        if build.release not in promotion.accepted_releases:
            raise ConflictError(
                f"release {build.release}",
                f"is not running in good health in {promotion.name}, or is still rolling out",
                next=f"apply this commit to {promotion.name} successfully first, or omit --from",
            )
        # Two builds that begin in the same second get the same ident.
        own_sources = list_sources(self._records, build.release)
        if own_sources and own_sources.isdisjoint(list_sources(promotion.records, build.release)):
            raise ConflictError(
                f"release {build.release}",
                f"was built from other sources here than in {promotion.name}",
                next=f"apply the file to {promotion.name} with --rebuild {name}, and try again",
            )
        if (
            self._fleet.plans[name].is_shipped
            and self._sources[name].local_hash != build.local_hash
        ):
            for service in self._list_sharers(name):
                refuse_asynchronous_promotion(
                    self._fleet, self._state, service, build.release, promotion.name
                )
        self._keys = {**promotion.records.keys, **self._keys}
        if not self._list_missing([(name, build.release)]):
            return build
        depot = self._machines.own_depot
        archives = promotion.hosts.find_copy(build.release, []) if depot else None
        if depot is None or archives is None:
            advice = f"apply the file to {promotion.name} first"
            cause = f"is neither in this depot nor on a host of {promotion.name}"
            raise NotFoundError(f"release {build.release}", cause, next=advice)
        self._record_line(PlanLine("upload", build.release, f"{promotion.name} has it"))
        if not self._is_dry_run:
            depot.store(archives, self._list_trusted_keys(), self._systems[name])
        return build

    def _build(self, name: str, reason: str) -> Build | None:
        """Build and upload a plan, and return its record, or None in a dry run."""
        holds = () if name in self._replacements else self._list_holds(name)
        held_packages = tuple(dict.fromkeys(holds))
        self._record_line(
            PlanLine("build", name, f"{reason}; plan: {self._fleet.plans[name].text}")
        )
        if self._is_dry_run:
            return None
        self._machines.check_upload()
        fleet, target, before = self._fleet, self._choose_target(name), self._sources[name]
        if self._machines.own_depot is None and not fleet.plans[name].is_shipped:
            previous = self._state.fleet.declaration.list_built_releases().get(name)
            public_depot_check.refuse_public_upload(fleet, previous, target)
        job = self._create_job(name, held_packages)
        ignored_sources = () if before.is_shipped else before.local_files
        builder = job.open_builder(
            self._options.accepted, ignored_sources, sandbox=self._options.sandbox
        )
        is_forced = name in (*self._options.rebuilt, *self._outdated)
        release = self._replacements.get(name) or job.build(builder, force=is_forced)
        after = self._hash_sources(name)
        # A first build may lock (pin) its downloads: it writes their versions into the plan.
        # Any other edit during the build would record the release under the wrong hash.
        edits = before.list_edits(after, with_pins=False)
        refuse_edits(name, before.omit_outputs(edits))
        has_locked_downloads = before.gains_only_conda_lock(after)
        # Only a build in place writes ignored files. Any other edit needs another build.
        built = after if after.is_built_in_place else before
        if after.files != before.files and not has_locked_downloads:
            # The build has pinned a download or corrected a guess, or the user has edited the plan
            # meanwhile. Only after an edit does the builder find something to do.
            first_release, release = release, builder.build_application()
            built = after
            # These may be the build's output or the user's work, so the record excludes them.
            if late_edits := after.list_edits(self._hash_sources(name)):
                refuse_edits(name, before.omit_outputs(late_edits))
                self._notes.append(
                    f"{name} will be built again next time, because these files have changed: "
                    f"{summarize_names(late_edits)}; if the build writes them, let Git ignore them"
                )
            has_locked_downloads = release == first_release and not edits
        archives, keys = job.read_result(builder, release)
        for key_name, key in keys.items():
            # Two deployers that create their keys in the same second get the same name.
            if self._keys.setdefault(key_name, key).text != key.text:
                raise ConflictError(
                    f"your signing key {key_name}",
                    "has the name of another key of the fleet",
                    next=f"delete {builder.keys_dir}/{key_name}.*, and use --rebuild {name}",
                )
        if self._machines.own_depot is None or self._options.depot_url:
            builder.upload([artifact.path for artifact in archives.artifacts])
        if self._machines.own_depot is not None:
            self._machines.own_depot.store(archives, self._list_trusted_keys(), self._systems[name])
        self._built.add(release)
        names = tuple(sorted(keys))
        build = Build(
            sources=after.key,
            release=release,
            keys=names,
            local_hash=built.local_hash,
            has_ignored_files=bool(built.local_files) and not after.is_shipped,
        )
        if has_locked_downloads:
            if fleet.owner == FLEET_FILE:  # For a project, the builder's own advice suffices.
                self._notes.append(f"the build has pinned the downloads of {name}; commit its plan")
            # A CI job discards those edits, so the unedited sources must find the release too.
            unpinned = replace(build, sources=before.key)
            self._records = replace(self._records, builds=(unpinned, *self._records.builds))
        return build

    # --- The collation library of PostgreSQL

    def _list_holds(self, name: str) -> Iterator[str]:
        """Yield the dependencies with which a service's build can open the data that exists."""
        for service in self._list_sharers(name):
            if (server := find_server(self._fleet, self._state, service)) is None:
                continue
            is_restored = server.release in self._missing and self._restore(service, server.release)
            collation = self._fetch_collation(server, server.release)
            awaits_upload = is_restored and self._is_dry_run
            if collation is not None or not awaits_upload:
                yield from list_holds(server, collation)

    def _find_collation_changes(self, builds: Mapping[str, Build | None]) -> Iterator[SteadError]:
        """Compare each new release with the running one. The init hook guards an unreadable one."""
        for name, build in builds.items():
            server = find_server(self._fleet, self._state, name)
            if server is None or build is None or build.release == server.release:
                continue
            old = self._fetch_collation(server, server.release)
            new = self._fetch_collation(server, build.release)
            if old is not None and new is not None and old != new:
                is_built = build.release in self._built
                yield build_change_error(server, build.release, is_built=is_built)

    def _fetch_collation(self, server: Server, release: str) -> str | None:
        request = ReadCollation(
            release=release,
            depot_url=self._machines.depot_url,
            depot_authority=self._machines.depot_authority,
            origin_keys=tuple(self._list_trusted_keys()),
        )
        return fetch_collation(self._ring, server.members, request)

    # --- Signing keys and the lines of the plan

    def _list_trusted_keys(self) -> list[str]:
        return [*self._fleet.origin_keys, *(key.text for key in self._keys.values())]

    def _record_line(self, line: PlanLine) -> None:
        self._lines.append(line)
        if not self._is_dry_run:
            say(f"{line}: {line.reason}")

    def _make_placeholder(self, name: str) -> Ident:
        declared = self._state.fleet.declaration.services.get(name)
        package = declared.parse().ident.name if declared is not None else name
        return make_unbuilt_ident(self._fleet.origin, package)
