"""A fleet's PostgreSQL gets only releases that keep its commits and its collation library."""

from contextlib import ExitStack
from unittest.mock import MagicMock

import pytest
from msgspec.structs import replace

from hart.ident import Ident
from hart.runtime.database_data import UNRECORDED_COLLATION
from stead.apply.packages import building
from stead.apply.packages.releases import BuildOptions, Promotion, ReleaseFinder
from stead.apply.packages.source_hash import read_sources
from stead.files.completed_fleet import FleetWithBackups
from stead.files.fleet_file import make_unbuilt_ident, parse_fleet_file
from stead.plan.build_records import Records
from stead.plan.declaration import declare_as_written
from stead.plan.host_setup import HostSetup
from stead.plan.implied.postgresql_standbys import ONE_STANDBY, SETTING, SYNCHRONOUS_KEY
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError, NotFoundError, UnavailableError
from supervisor.fleet.core.declaration import Build
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.fleet.core.status_types import HostSystem
from supervisor.fleet.planning_messages import GroupFacts, ReadCollation
from tests.support.fleet_planning import build_ring_state, complete_or_refuse

GROUP, TARGET = "db.default", "x86_64-linux"
OLD = PackageNeeds(release="shop/postgresql/18.1/20260101000000", has_login_table=True)
NEW = replace(OLD, release="shop/postgresql/18.2/20270101000000", chooses_standbys=True)
VERSION_15 = replace(OLD, release="shop/postgresql/15.18/20260101000000")
ICU_78, ICU_80 = "libicui18n.so.78", "libicui18n.so.80"
REBUILD = BuildOptions(rebuilt=("db",))
FORMER_SETTING = f'{SETTING} = "{ONE_STANDBY}"'


def build_file(*, hosts=2, plan="postgresql@18", config=None, others=()):
    """Return a file with the service db. The `others` have the same plan, and one host."""
    server = {"plan": plan, "roles": ["db"], "topology": "leader"}
    document = {
        "fleet": {"name": "shop", "backup-at": "never"},
        "hosts": {"h1": ["db", *others]} | {f"h{n}": ["db"] for n in range(2, hosts + 1)},
        "service": {"db": server} | {name: {"plan": plan, "roles": [name]} for name in others},
        "config": {GROUP: config or {}},
    }
    return parse_fleet_file(document, "-")


def with_release(file, release):
    return file.with_releases(dict.fromkeys(file.plans, Ident.parse(str(release))))


def record_build(file, needs, local_hash="other"):
    key = read_sources(file.plans["db"], "shop", TARGET, []).key
    return Build(sources=key, release=needs.release, keys=(), local_hash=local_hash)


def build_state(file, needs, *, builds=None, stored=""):
    """Return a ring that runs a release which another version of the plan has built."""
    written = with_release(file, needs.release)
    declaration = replace(
        declare_as_written(written, RingState.build_empty(""), HostSetup()),
        needs=dict.fromkeys(file.plans, needs),
        builds=(record_build(file, needs),) if builds is None else builds,
    )
    facts = GroupFacts(
        members=["h1"],
        release=needs.release,
        good_release=needs.release,
        config=stored,
        file_keys=[list(SYNCHRONOUS_KEY)] if stored else [],
    )
    return build_ring_state(declaration, {GROUP: facts})


def find_releases(file, state, collations=None, options=None, *, is_dry_run=True, ring=None):
    """Run the search in a ring whose hosts can read the releases in `collations`."""
    collations = {OLD.release: ICU_78, NEW.release: ICU_78} if collations is None else collations

    def respond(request, **_):
        if not isinstance(request, ReadCollation):
            return []  # The depot has every release.
        if request.release not in collations:
            raise NotFoundError(request.release, "cannot be read")
        return collations[request.release]

    ring = ring or MagicMock(send=respond)
    ring.send_to = lambda _, request: respond(request)
    systems = {name: {"h1": HostSystem(target=TARGET)} for name in file.plans}
    options = options or BuildOptions()
    with ExitStack() as cleanup:
        site = MagicMock(cleanup=cleanup)
        return ReleaseFinder(
            FleetWithBackups.start_from(file),
            ring,
            state,
            site,
            systems,
            options,
            is_dry_run=is_dry_run,
        ).run()


def promote(file, needs):
    records = Records(builds=(record_build(file, needs),))
    return BuildOptions(promotion=Promotion("staging", records, MagicMock(), {needs.release}))


@pytest.fixture
def holds(monkeypatch):
    """Replace the builder by one that returns NEW, and collect what each build must hold."""
    requested = []

    def create_builder(_agent, source, _choice):
        requested.append(source.held_packages)
        return MagicMock(build_included_plan=lambda *_, **__: NEW.release)

    monkeypatch.setattr(building, "Builder", create_builder)
    monkeypatch.setattr(building.BuildJob, "read_result", lambda *_: (MagicMock(), {}))
    return requested


@pytest.mark.parametrize(
    ("needs", "hosts", "is_rebuilt"), [(OLD, 2, True), (OLD, 1, False), (NEW, 2, False)]
)
def test_only_an_old_release_with_standbys_is_rebuilt(needs, hosts, is_rebuilt):
    file = build_file(hosts=hosts)
    releases = find_releases(file, build_state(file, needs))
    assert [line.action for line in releases.lines] == (["build"] if is_rebuilt else [])
    assert (str(releases.idents["db"]) != needs.release) == is_rebuilt


def test_the_rebuild_does_not_block_the_apply_that_upgrades_the_hosts():
    file = build_file()
    assert not find_releases(file, build_state(file, OLD), collations={}).lines


def test_a_single_server_with_the_same_plan_does_not_prevent_the_rebuild():
    file = build_file(others=["analytics"])
    assert str(find_releases(file, build_state(file, OLD)).idents["db"]) != OLD.release


@pytest.mark.parametrize("needs", [OLD, NEW])
def test_a_rebuild_does_not_repeat(holds, needs):
    """The ring has the old needs if the new package was unreadable."""
    file = build_file()
    first = find_releases(file, build_state(file, OLD), is_dry_run=False)
    state = build_state(file, needs, builds=first.records.builds)
    second = find_releases(file, state, is_dry_run=False)
    assert (len(holds), second.lines, str(second.idents["db"])) == (1, (), NEW.release)


@pytest.mark.parametrize(
    ("plan", "options", "collation", "held"),
    [
        ("postgresql@18", None, ICU_78, ("conda:icu/78",)),
        ("postgresql@18", REBUILD, ICU_78, ("conda:icu/78",)),
        ("postgresql@18+vector", None, ICU_78, ("conda:icu/78",)),
        ("postgresql@18", None, "libc", ()),
        ("postgresql@19", None, ICU_78, ()),
    ],
)
def test_a_build_holds_icu_unless_it_is_an_upgrade(holds, plan, options, collation, held):
    state, collations = build_state(build_file(), OLD), {OLD.release: collation}
    find_releases(build_file(plan=plan), state, collations, options, is_dry_run=False)
    assert holds == [held]


def test_a_member_names_the_collation_if_the_responding_host_cannot(holds):
    file, ring = build_file(), MagicMock()
    ring.send.side_effect = UnavailableError("the depot", "is down")
    find_releases(file, build_state(file, OLD), is_dry_run=False, ring=ring)
    assert holds == [("conda:icu/78",)]


@pytest.mark.parametrize("is_dry_run", [True, False])
@pytest.mark.parametrize(
    ("needs", "plan", "collation", "error"),
    [
        (OLD, "postgresql@18", None, UnavailableError),
        (OLD, "postgresql@18", UNRECORDED_COLLATION, ConflictError),  # It is from Debian.
        (VERSION_15, "postgresql", UNRECORDED_COLLATION, ConflictError),
        (VERSION_15, "postgresql", "libc", ConflictError),  # A project has built it.
        (VERSION_15, "postgresql@15+vector", "", ConflictError),  # It is the classic one.
    ],
)
def test_a_build_that_cannot_keep_the_collation_is_refused(
    holds, needs, plan, collation, error, is_dry_run
):
    file = build_file(plan=plan)
    collations = {} if collation is None else {needs.release: collation}
    with pytest.raises(error):
        find_releases(file, build_state(file, needs, builds=()), collations, is_dry_run=is_dry_run)
    assert not holds


def test_the_classic_plan_replaces_its_own_release():
    file = build_file(plan="postgresql")
    releases = find_releases(file, build_state(file, VERSION_15), {VERSION_15.release: ""})
    assert [line.action for line in releases.lines] == ["build"]


@pytest.mark.usefixtures("holds")
@pytest.mark.parametrize("source", ["build", "promotion", "record", "rollback"])
def test_a_release_with_another_collation_is_refused(source):
    file = build_file()
    old, new = record_build(file, OLD), record_build(file, NEW)
    options, builds = {
        "build": (None, (old,)),
        "promotion": (promote(file, NEW), (old,)),
        "record": (None, (new, old)),
        "rollback": (BuildOptions(pinned={"db": NEW.release}), (old, new)),
    }[source]
    state = build_state(file, replace(OLD, chooses_standbys=source == "record"), builds=builds)
    releases = find_releases(file, state, None, options, is_dry_run=False)
    assert str(releases.idents["db"]) == NEW.release
    collations = {OLD.release: ICU_78, NEW.release: ICU_80}
    with pytest.raises(ConflictError):
        find_releases(file, state, collations, options, is_dry_run=False)


def test_a_promotion_does_not_keep_a_group_asynchronous():
    file = build_file()
    with pytest.raises(ConflictError):
        find_releases(file, build_state(file, OLD), options=promote(file, OLD))
    synchronous = build_state(file, OLD, stored=FORMER_SETTING)
    assert not find_releases(file, synchronous, options=promote(file, OLD)).lines


def imply_setting(file, state, release, needs, **options):
    file = with_release(file, release)
    needs = {"db": needs} if needs else {}
    completed = complete_or_refuse(file, state, needs, **options)
    return completed.implied_values.get(GROUP, {}).get(SYNCHRONOUS_KEY)


@pytest.mark.parametrize("is_rollback", [True, False])
@pytest.mark.parametrize(
    ("running", "release", "needs", "setting"),
    [
        (OLD, NEW.release, NEW, None),
        (OLD, make_unbuilt_ident("shop", "postgresql"), OLD, None),  # This is a dry run.
        (OLD, OLD.release, OLD, ONE_STANDBY),  # It is promoted, pinned, or from a builder's cache.
        (OLD, OLD.release, None, ONE_STANDBY),
        (OLD, NEW.release, OLD, ONE_STANDBY),  # The next package is unreadable.
        (NEW, OLD.release, OLD, ONE_STANDBY),
        (NEW, OLD.release, NEW, ONE_STANDBY),  # The next package is unreadable.
        (NEW, NEW.release, NEW, None),
    ],
)
def test_a_synchronous_group_stays_so_with_any_release(
    running, release, needs, setting, is_rollback
):
    file = build_file(hosts=3)
    state = build_state(file, running, stored=FORMER_SETTING if running is OLD else "")
    assert imply_setting(file, state, release, needs, is_rollback=is_rollback) == setting


@pytest.mark.parametrize(
    "keys", [{"hosts": 1}, {"config": {"settings": {"synchronous_standby_names": ""}}}]
)
def test_the_setting_is_not_kept_without_standbys_or_against_the_file(keys):
    state = build_state(build_file(hosts=3), OLD, stored=FORMER_SETTING)
    assert imply_setting(build_file(**keys), state, OLD.release, OLD) is None
