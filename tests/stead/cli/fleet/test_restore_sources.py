"""A restore from another environment or a copy takes the right data, and sends few keys."""

import json
from contextlib import ExitStack
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from hart.toml import dumps
from stead.apply import backup_keys
from stead.cli.fleet import backup, restore_sources
from stead.cli.fleet.backup_copies import ORIGIN_FILE
from stead.cli.fleet.backup_stores import Store, limit_catalog
from stead.cli.fleet.restore_sources import SourceOptions, Wish
from stead.clones import run_git
from stead.files.env_option import Selector
from stead.files.fleet_file import parse_fleet_file
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError, NotFoundError, UnavailableError
from supervisor.fleet.core.declaration import Declaration, DeclaredBackups, DeclaredData, FormerName
from supervisor.fleet.core.service_backup_record import collect_record
from supervisor.fleet.data.source_messages import ListSource, SourceContents
from supervisor.model.backups.tasks import BackupRow, BackupSource, Catalog

KEY = "0" * 64
PLACE = "/var/backups/production.fleet"


class StagingRing:
    """Its host has these catalogs, by service, and records each source that it is asked for."""

    client = None

    def __init__(self, repository_id="", names=(), services=(), **catalogs):
        self._services = services  # Those that production had at the time of its backups.
        self._names = names  # Those that the last backup of the first one records.
        self._repository_id, self._catalogs, self.sources = repository_id, catalogs, []

    def send_to(self, _, request):
        if not isinstance(request, ListSource):
            return None
        self.sources.append(request.source)
        catalog = self._catalogs.get(request.source.service, Catalog())
        name = FormerName(request.source.service, request.source.until, request.source.since)
        has_names = request.reads_names and self._names and self._names[0].name == name.name
        return SourceContents(
            catalog=limit_catalog(catalog, name),
            repository_id=self._repository_id,
            names=self._names if has_names else (),
            fleet_services=self._services,
        )


@pytest.fixture(autouse=True)
def _provide_key(monkeypatch):
    monkeypatch.setattr(backup_keys, "list_available_keys", lambda *_: [KEY])


def build_catalog(*times):
    fields = {"host": "", "generation": 0, "complete": True, "test_passed": None}
    return Catalog(
        backups=[BackupRow(id=f"{at:08}", at=at, needs_log=False, **fields) for at in times]
    )


def build_state(name):
    state = RingState.build_empty(name)
    key_name = backup_keys.compute_fingerprint(KEY)
    backups = DeclaredBackups(place=f"/var/backups/{name}.fleet", key_name=key_name)
    return replace(state, fleet=replace(state.fleet, declaration=Declaration(backups=backups)))


def build_sources(ring, **wish):
    """Return the sources for staging's service `a`."""
    wish, state = Wish(service="a", host="h1", **wish), build_state("staging")
    return restore_sources._Sources(ring, state, wish, SourceOptions(), ExitStack())


@pytest.mark.parametrize("repository_id", ["", "other", "same"])
def test_only_a_host_with_productions_directory_gets_its_key(repository_id):
    catalog, source = build_catalog(1), BackupSource(service="a", place=PLACE, key="derived")
    ring, production = StagingRing(repository_id, a=catalog), SimpleNamespace(client=None)
    store = Store(ring=production, host="p1", source=source, catalog=catalog, repository_id="same")

    shortcut = build_sources(ring)._find_shortcut(store, build_state("production"))

    assert (shortcut is not None) == (repository_id == "same")
    assert any(item.key for item in ring.sources) == (repository_id == "same")


@pytest.mark.parametrize("name", ["staging.fleet/b", "production.fleet/a"])
def test_the_path_of_anothers_copy_is_refused(tmp_path, name):
    ring = StagingRing()
    for path in (name, "staging.fleet/a"):
        (tmp_path / path / "snapshots").mkdir(parents=True)

    with pytest.raises(ConflictError):
        build_sources(ring)._open_directory(tmp_path / name, None)
    source = build_sources(ring)._open_directory(tmp_path / "staging.fleet/a", None)

    assert ring.sources == [source]


def read_renamed_production():
    document = {
        "fleet": {"name": "production", "backup-to": "/var/backups"},
        "hosts": {"p1": ["db"]},
        "service": {"b": {"ident": "t/db", "roles": ["db"], "data-from": "a"}},
    }
    return parse_fleet_file(document, "fleet.toml")


def test_an_unreachable_environment_is_searched_under_its_new_name():
    names = (FormerName("b"), FormerName("a"))
    sources = build_sources(StagingRing("same", names, a=build_catalog(1), b=build_catalog(2)))

    search = sources._search_location(read_renamed_production(), UnavailableError("p1", "is down"))

    assert sources._choose(search).source.service == "b"


@pytest.mark.parametrize(("at", "backup_id"), [(4, "00000001"), (None, "00000006")])
def test_an_unreachable_environments_namesakes_are_left_out(at, backup_id):
    """Another service was `b` until 5, and a third one has been `a` since 7."""
    names = (FormerName("b", since=5), FormerName("a", until=7))
    ring = StagingRing("same", names, a=build_catalog(1, 8), b=build_catalog(3, 6))
    sources = build_sources(ring, at=at)

    search = sources._search_location(read_renamed_production(), UnavailableError("p1", "is down"))

    assert [row.id for row in sources._choose(search).catalog.backups] == [backup_id]


@pytest.mark.parametrize("names", [(), (FormerName("b"),)])
def test_a_location_that_does_not_prove_whose_data_it_has_needs_an_id(monkeypatch, names):
    """`b` has no backup since its rename, so those under its name are another service's."""
    monkeypatch.setattr(restore_sources.routing, "get_selector", lambda: Selector.parse("staging"))
    open_ring = Mock(side_effect=UnavailableError("p1", "is down"))
    monkeypatch.setattr(restore_sources.routing, "open_ring", open_ring)
    ring = StagingRing("same", names, a=build_catalog(1), b=build_catalog(2))
    sources = build_sources(ring)
    sources._options = SourceOptions(environment="production")

    with pytest.raises(ConflictError) as caught:
        sources._open_environment(read_renamed_production())

    assert (
        "stead --env staging restore --from-env production --service a 00000001"
        in caught.value.next
    )
    source = build_sources(ring, backup_id="00000001")._open_environment(read_renamed_production())
    assert source.service == "a"


def search_reused_name(monkeypatch, services_at_backup):
    """Search for `a` in a file that has `a` and `b`, and no `data-from`."""
    monkeypatch.setattr(restore_sources.routing, "get_selector", lambda: Selector.parse("staging"))
    document = {
        "fleet": {"name": "production", "backup-to": "/var/backups"},
        "hosts": {"p1": ["db"]},
        "service": {name: {"ident": "t/db", "roles": ["db"]} for name in "ab"},
    }
    record = collect_record(Declaration(services=dict.fromkeys(services_at_backup)), "a", "")
    ring = StagingRing("same", (FormerName("a"),), record.fleet_services, a=build_catalog(1))
    production = parse_fleet_file(document, "fleet.toml")
    return build_sources(ring)._search_location(production, UnavailableError("p1", "is down"))


@pytest.mark.parametrize("services_at_backup", ["a", "ac", "b", "", "abc"])
def test_a_backup_from_before_a_possible_rename_needs_an_id(monkeypatch, services_at_backup):
    """`a` may have become `b`, and a new service may have taken the name. With "b", it has.

    With "abc", `c` may have taken the name.
    """
    with pytest.raises(ConflictError) as caught:
        search_reused_name(monkeypatch, services_at_backup)

    assert [row["id"] for row in caught.value.data["backups"]] == ["00000001"]


def test_a_backup_that_knows_all_services_is_proof(monkeypatch):
    search = search_reused_name(monkeypatch, "ab")

    assert [store.catalog for store in search.stores] == [build_catalog(1)]


def build_document(**sources):
    """Return a file with these services, each with its `data-from` unless that is None."""
    services = {
        name: {"ident": "t/db", "roles": ["db"]} | ({} if source is None else {"data-from": source})
        for name, source in sources.items()
    }
    settings = {"name": "production", "backup-to": "/var/backups"}
    return {"fleet": settings, "hosts": {"p1": ["db"]}, "service": services}


def choose_without_hosts(monkeypatch, sources, document, file="fleet.toml"):
    """Return the name whose backups are restored, or None if the command asks for an ID."""
    monkeypatch.setattr(restore_sources.routing, "get_selector", lambda: Selector.parse("staging"))
    production = parse_fleet_file(document, str(file))
    try:
        search = sources._search_location(production, UnavailableError("p1", "is down"))
    except ConflictError:
        return None
    return sources._choose(search).source.service


def build_renamed_sources(ring):
    """Return the sources for staging's service `a`, which has been `old`."""
    sources = build_sources(ring)
    sources._state.fleet.declaration = Declaration(data={"a": DeclaredData(source="old")})
    return sources


def test_a_former_name_that_another_service_has_is_no_substitute(monkeypatch):
    """Production's `a` has no repository yet, and its new service `old` has one."""
    ring = StagingRing("same", (FormerName("old"),), ("a", "old"), old=build_catalog(1))
    sources = build_renamed_sources(ring)
    monkeypatch.setattr(sources._host, "identify", lambda source: source.service == "old")

    assert choose_without_hosts(monkeypatch, sources, build_document(a=None, old=None)) is None


def test_a_copy_under_a_former_name_that_another_service_has_is_no_substitute(tmp_path):
    (tmp_path / "production.fleet/old/snapshots").mkdir(parents=True)
    production = parse_fleet_file(build_document(a=None, old=None), "fleet.toml")

    with pytest.raises(NotFoundError):
        build_renamed_sources(StagingRing())._open_directory(tmp_path, production)


def test_a_later_backup_under_a_former_name_needs_an_id(monkeypatch):
    """Since the last backup of `a`, another service has had the name `old` for a while."""
    names = (FormerName("a"), FormerName("old"))
    ring = StagingRing("same", names, ("a",), a=build_catalog(2), old=build_catalog(1, 3))

    assert choose_without_hosts(monkeypatch, build_sources(ring), build_document(a=None)) is None


def test_a_service_that_has_started_empty_needs_an_id(monkeypatch):
    """Its name's backups may be those of the data that is now `b`."""
    ring = StagingRing("same", (FormerName("a"),), ("a", "b"), a=build_catalog(1))
    document = build_document(a="", b=None)

    assert choose_without_hosts(monkeypatch, build_sources(ring), document) is None


@pytest.mark.parametrize(("backup_at", "name"), [(150, None), (350, None), (550, "a")])
def test_a_rename_that_only_git_shows_needs_a_later_backup_or_an_id(
    monkeypatch, tmp_path, backup_at, name
):
    """`b` is removed, `a` becomes `b`, and a new `a` is added. The file is then as before."""
    file, start = tmp_path / "fleet.toml", 1_700_000_000
    both = build_document(a=None, b=None)
    versions = [both, build_document(a=None), build_document(b="a"), build_document(b=None), both]
    run_git(tmp_path, "init")
    for number, document in enumerate(versions, start=1):
        file.write_text(dumps(document))
        monkeypatch.setenv("GIT_COMMITTER_DATE", f"{start + number * 100} +0000")
        run_git(tmp_path, "add", ".")
        author = ("-c", "user.name=A", "-c", "user.email=a@example.org")
        assert run_git(tmp_path, *author, "commit", "-m", "edit").ok
    ring = StagingRing("same", (FormerName("a"),), ("a", "b"), a=build_catalog(start + backup_at))

    assert choose_without_hosts(monkeypatch, build_sources(ring), both, file) == name


def test_a_host_without_an_unreachable_environments_directory_gets_no_key():
    ring, error = StagingRing(), UnavailableError("p1", "is down")

    with pytest.raises(UnavailableError):
        build_sources(ring)._search_location(read_renamed_production(), error)

    assert {item.key for item in ring.sources} == {""}


def test_a_copy_under_a_former_name_is_listed(tmp_path):
    for name in ("a", "b", "b.until-1"):
        (tmp_path / "production.fleet" / name / "snapshots").mkdir(parents=True)

    assert list(backup.read_copied_catalogs(tmp_path, "production", [])) == ["a", "b"]


def test_another_environments_copy_begins_when_its_service_took_the_name(tmp_path):
    path = tmp_path / "production.fleet/b"
    (path / "snapshots").mkdir(parents=True)
    (path / ORIGIN_FILE).write_text(json.dumps({"fleet": "production", "service": "b", "since": 5}))

    source = build_sources(StagingRing())._open_directory(tmp_path, read_renamed_production())

    assert (source.service, source.since, source.is_copy) == ("b", 5, True)
