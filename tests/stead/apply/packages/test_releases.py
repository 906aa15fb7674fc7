"""A release is recorded only under the hashes of the sources from which it was built."""

from unittest.mock import MagicMock

import pytest

from hart.keys.format import generate_signing_pair
from stead.apply.packages import building, hook_quoting_check, source_hash
from stead.apply.packages.releases import BuildOptions, Promotion, ReleaseFinder
from stead.apply.packages.source_hash import Sources
from stead.plan.build_records import DeployerKey, Records
from steadlib.errors import ConflictError
from supervisor.fleet.core.declaration import Build, Declaration
from supervisor.fleet.core.owners import FLEET_FILE

LOCK = "package-lock.json"
FIRST, SECOND = "shop/api/1/20260101000000", "shop/api/1/20260101000001"


@pytest.mark.parametrize(
    ("states", "second_release", "recorded"),
    [
        pytest.param([{}, {"conda.lock": "a"}, {"conda.lock": "a"}], FIRST, [0, 1], id="pins"),
        pytest.param([{}, {"server": "a"}, {"server": "a"}], SECOND, [1], id="output"),
        pytest.param([{LOCK: "a"}, {LOCK: "b"}, {LOCK: "b"}], FIRST, [1], id="edit before build"),
        pytest.param([{}, {"out": "a"}, {"out": "a", "new.js": "a"}], SECOND, [1], id="new file"),
        pytest.param([{LOCK: "a"}, {LOCK: "b"}, {LOCK: "c"}], SECOND, [1], id="late edit"),
    ],
)
def test_the_record_of_a_shell_plan(monkeypatch, states, second_release, recorded):
    """`states` has the files at first and after each of two builds. `recorded` selects some."""
    job = MagicMock()
    job.build.return_value = FIRST
    job.open_builder.return_value.build_application.return_value = second_release
    job.read_result.return_value = MagicMock(), {}
    monkeypatch.setattr(building, "BuildJob", lambda *_: job)
    monkeypatch.setattr(hook_quoting_check, "find_altered_values", lambda *_: [])
    readings = [Sources(files=files, settings={}, is_built_in_place=True) for files in states]
    monkeypatch.setattr(source_hash, "read_sources", MagicMock(side_effect=readings))
    fleet = MagicMock(plans={"api": MagicMock(text="./api")}, origin_keys=(), owner=FLEET_FILE)
    state = MagicMock()
    state.fleet.declaration = Declaration()
    finder = ReleaseFinder(
        fleet,
        MagicMock(),
        state,
        MagicMock(),
        {"api": {}},
        BuildOptions(),
        is_dry_run=False,
    )
    builds = finder.run().records.builds
    assert {build.sources for build in builds} == {readings[index].key for index in recorded}
    assert {build.release for build in builds} == {second_release}


@pytest.mark.parametrize("is_same_build", [True, False])
def test_a_promotion_never_takes_another_build_from_the_same_second(monkeypatch, is_same_build):
    wanted = Sources(files={}, settings={})
    monkeypatch.setattr(source_hash, "read_sources", lambda *_: wanted)
    fleet = MagicMock(plans={"api": MagicMock(text="./api")}, origin_keys=(), owner=FLEET_FILE)
    staged = Build(sources=wanted.key, release=FIRST, keys=())
    own = staged if is_same_build else Build(sources="other", release=FIRST, keys=())
    state, ring = MagicMock(), MagicMock()
    state.fleet.declaration = Declaration(builds=(own,))
    ring.send.return_value = []  # The depot has the ident.
    promotion = Promotion("staging", Records(builds=(staged,)), MagicMock(), [FIRST])
    options = BuildOptions(promotion=promotion)
    finder = ReleaseFinder(
        fleet,
        ring,
        state,
        MagicMock(),
        {"api": {}},
        options,
        is_dry_run=True,
    )
    if is_same_build:
        assert str(finder.run().idents["api"]) == FIRST
    else:
        with pytest.raises(ConflictError):
            finder.run()


def test_a_key_with_the_name_of_another_deployers_key_is_refused(monkeypatch):
    name = "shop-20260101000000"
    own, other = (generate_signing_pair(*name.split("-")).public.text() for _ in range(2))
    job = MagicMock()
    job.read_result.return_value = MagicMock(), {name: DeployerKey(own, "ann")}
    monkeypatch.setattr(building, "BuildJob", lambda *_: job)
    monkeypatch.setattr(source_hash, "read_sources", lambda *_: Sources(files={}, settings={}))
    fleet, state, site = (
        MagicMock(plans={"api": MagicMock(text="./api")}, origin_keys=(), owner=FLEET_FILE),
        MagicMock(),
        MagicMock(),
    )
    state.fleet.declaration = Declaration()
    finder = ReleaseFinder(
        fleet,
        MagicMock(),
        state,
        site,
        {"api": {}},
        BuildOptions(),
        is_dry_run=False,
    )
    finder._keys[name] = DeployerKey(other, "bob")
    with pytest.raises(ConflictError):
        finder.run()
    site.own_depot.store.assert_not_called()


def test_a_new_depot_gets_the_release_that_runs_after_a_failed_change(monkeypatch):
    unchanged = Sources(files={}, settings={})
    monkeypatch.setattr(source_hash, "read_sources", lambda *_: unchanged)
    fleet = MagicMock(plans={"api": MagicMock(text="./api")}, origin_keys=(), owner=FLEET_FILE)
    fleet.services = {"api": MagicMock()}
    state, ring = MagicMock(), MagicMock()
    failed = Build(sources=unchanged.key, release=SECOND, keys=())
    state.fleet.declaration = Declaration(builds=(failed,))
    state.get_group.return_value.good_release = FIRST
    ring.send = lambda request: request.releases  # The depot lacks all of them.
    finder = ReleaseFinder(
        fleet,
        ring,
        state,
        MagicMock(),
        {"api": {}},
        BuildOptions(),
        is_dry_run=True,
    )
    assert {line.subject for line in finder.run().lines} == {FIRST, SECOND}


def plan_with_ignored_files(monkeypatch, built_with, present, *, is_known=True, **fields):
    built, now = (
        Sources(files={}, settings={}, local_files=files, **fields)
        for files in (built_with, present)
    )
    monkeypatch.setattr(source_hash, "read_sources", lambda *_: now)
    monkeypatch.setattr(hook_quoting_check, "find_altered_values", lambda *_: [])
    fleet = MagicMock(plans={"api": MagicMock(is_shipped=False)}, origin_keys=(), owner=FLEET_FILE)
    state, ring = MagicMock(), MagicMock()
    build = Build(
        sources=built.key,
        release=FIRST,
        keys=(),
        local_hash=built.local_hash,
        has_ignored_files=is_known,
    )
    state.fleet.declaration = Declaration(builds=(build,))
    ring.send.return_value = []  # The depot has the release.
    fleet.origin = "shop"
    finder = ReleaseFinder(
        fleet,
        ring,
        state,
        MagicMock(),
        {"api": {}},
        BuildOptions(),
        is_dry_run=True,
    )
    return [line.action for line in finder.run().lines]


@pytest.mark.parametrize(("built_with", "actions"), [("old", ["build"]), ("new", [])])
def test_changed_build_output_is_built_although_git_ignores_it(monkeypatch, built_with, actions):
    steps = plan_with_ignored_files(monkeypatch, {"app.js": built_with}, {"app.js": "new"})
    assert steps == actions


def test_a_clone_without_the_build_output_does_not_replace_the_release(monkeypatch):
    with pytest.raises(ConflictError):
        plan_with_ignored_files(monkeypatch, {"app.js": "old"}, {})
    assert not plan_with_ignored_files(monkeypatch, {"app.js": "old"}, {}, is_built_in_place=True)
    # Stead 0.5.0 also counted files that are never packaged, such as `.env`.
    assert not plan_with_ignored_files(monkeypatch, {".env": "old"}, {}, is_known=False)


def test_other_installed_packages_are_built_but_replace_no_missing_output(monkeypatch):
    fields = {"work_files": {"node_modules/a.js": "new"}}
    built_with = {"node_modules/removed.js": "old"}
    assert plan_with_ignored_files(monkeypatch, built_with, {}, is_known=False, **fields) == [
        "build"
    ]
    with pytest.raises(ConflictError):
        plan_with_ignored_files(monkeypatch, {"app.js": "old"}, {}, **fields)
