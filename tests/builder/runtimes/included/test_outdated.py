"""Tests for finding updates to the runtimes and databases that Stead provides (`included/NAME`)."""

import dataclasses
import os

import pytest
from msgspec.structs import replace

from builder.plan.accepted_version import satisfies
from builder.runtimes.included import outdated, provide
from builder.runtimes.included.outdated import BundledRelease, find_update
from builder.runtimes.included.versions import Program
from builder.source import deb
from builder.source.deb import BinaryPackage
from hart.ident import Ident
from hart.runtime.postgresql_variant import Variant
from steadlib.errors import ConflictError, NotFoundError
from tests.support.builder.conda_mirror import Mirror
from tests.support.builder.workshop import Workshop

YEAR_2100 = 4_102_444_800.0


@pytest.fixture
def check(tmp_path, monkeypatch):
    """Return a function that checks a release against the given versions, newest first."""
    options = Workshop(tmp_path).options

    def find(name, version, available, *, executable="", **fields):
        def pick(requirement, _):
            matching = [entry for entry in available if satisfies(entry, requirement)]
            return Program(version=matching[0], executable=executable) if matching else None

        def choose(dependency, context):
            if (program := pick(dependency.version, context)) is None:
                raise NotFoundError(str(dependency), "is not available")
            return program

        monkeypatch.setattr(outdated, "solve_program", lambda *_: None)
        monkeypatch.setattr(outdated, "choose_program_version", choose)
        defaults = {"built_at": YEAR_2100, "requirement": None, "manifest": "", "libraries": []}
        ident = Ident("acme", name, version, "20260101000000")
        return find_update(BundledRelease(ident=ident, **defaults | fields), options)

    find.options = options
    return find


@pytest.mark.parametrize(
    ("name", "version", "requirement", "available", "expected"),
    [
        ("node", "20.11.1", "18+", ["22.1.0", "20.12.0", "20.11.1"], "20.12.0"),
        ("node", "20.11.1", "20.11.1", ["20.12.0", "20.11.1"], None),
        ("node", "20.11.0", "20.11", ["20.19.0", "20.11.1", "20.11.0"], "20.11.1"),
        ("python", "3.11.7", None, ["3.12.1", "3.11.9"], "3.11.9"),
        ("python", "3.11.7", None, ["3.12.1", "3.11.7"], None),
        ("python", "3.11.7", None, ["3.11.2"], None),
    ],
)
def test_update_stays_within_the_release_series_and_the_requirement(
    check, name, version, requirement, available, expected
) -> None:
    update = check(name, version, available, requirement=requirement)
    assert (update and update.program.version) == expected


def test_a_database_never_moves_to_another_major_version(check) -> None:
    with pytest.raises(NotFoundError):
        check("postgresql", "15", available=["17"])


def test_newer_bundled_debian_package_triggers_an_update(check, monkeypatch) -> None:
    """The update is detected even though the PostgreSQL package version remains 15."""
    archive = [BinaryPackage("postgresql-15", "15.8-0"), BinaryPackage("libssl3", "3.0.14-1")]
    monkeypatch.setattr(deb, "list_packages", lambda *_: archive)
    manifest = provide.render_plan("postgresql", Program(version="15"), check.options)
    assert check("postgresql", "15", available=["15"], manifest=manifest) is None
    archive[1] = BinaryPackage("libssl3", "3.0.9-1")  # The mirror lags behind.
    assert check("postgresql", "15", available=["15"], manifest=manifest) is None
    archive[1] = BinaryPackage("libssl3", "3.0.15-1")
    assert check("postgresql", "15", available=["15"], manifest=manifest) is not None
    assert (
        check("postgresql", "15", available=["15"], manifest="# Built by an older Stead")
        is not None
    )


@pytest.mark.parametrize("replaced", ["php", "libssl.so.3"])
def test_host_file_replaced_after_the_build_triggers_an_update(
    check, tmp_path, monkeypatch, replaced
) -> None:
    """Debian's updates keep the version, and give files an earlier modification time."""
    monkeypatch.setattr(outdated, "LIBRARY_DIRS", [tmp_path])
    (tmp_path / replaced).touch()
    os.utime(tmp_path / replaced, (0, 0))
    fields = {"executable": str(tmp_path / "php"), "libraries": ["libssl.so.3"]}
    # The file's ctime is now: after a build in 1970, but before the default build time of 2100.
    assert check("php", "8.2.2", available=["8.2.2"], built_at=1000.0, **fields) is not None
    assert check("php", "8.2.2", available=["8.2.2"], **fields) is None


def make_release(program, options):
    return BundledRelease(
        ident=Ident("acme", "postgresql", program.version, "20260101000000"),
        built_at=0,
        requirement=None,
        manifest=provide.render_plan("postgresql", program, options),
        libraries=[],
        conda_files=program.environment.files if program.environment else (),
    )


@pytest.mark.slow
def test_an_update_that_needs_another_icu_is_reported_but_not_built(tmp_path):
    with Mirror() as mirror:
        for version in ("78.1", "80.1"):
            mirror.add("icu", version)
        for version in ("18.1", "19.0"):
            mirror.add("postgresql", version, depends=["icu 78.*"])
        options = mirror.create_workshop(tmp_path).options
        program = provide.choose_version(Ident("included", "postgresql"), options, print)
        release = make_release(program, options)
        assert (program.version, find_update(release, options)) == ("18.1", None)
        mirror.add("postgresql", "18.2", depends=["icu 78.*"])
        mirror.add("postgresql", "18.3", depends=["icu 80.*"])
        program = find_update(release, options).program
        assert program.environment.versions == {"icu": "78.1", "postgresql": "18.2"}
        with pytest.raises(ConflictError):
            # After 18.2, the only update is 18.3, which needs ICU 80.
            find_update(make_release(program, options), options)


def test_a_server_from_debian_keeps_debian_and_its_icu(tmp_path, monkeypatch):
    options = Workshop(tmp_path).options
    archive = [deb.BinaryPackage("libicu72", "72.1-3")]
    monkeypatch.setattr(deb, "list_packages", lambda *_: archive)
    monkeypatch.setattr(deb, "query_version", lambda *_: "15")
    release = replace(make_release(Program(version="15"), options), libraries=["libicuuc.so.72"])
    archive[0] = deb.BinaryPackage("libicu72", "72.1-4")
    assert find_update(release, options).program == Program(version="15")
    archive[0] = deb.BinaryPackage("libicu76", "76.1-1")
    with pytest.raises(ConflictError):
        find_update(release, options)


@pytest.mark.slow
def test_an_update_keeps_the_chosen_version_and_extension(tmp_path):
    vector = frozenset({"vector"})
    with Mirror() as mirror:
        for version in ("17.1", "18.1"):
            mirror.add("postgresql", version)
        mirror.add("pgvector", "0.8.0", depends=["postgresql 17.*"])
        options = mirror.create_workshop(tmp_path).options
        with pytest.raises(NotFoundError):
            # pgvector is available only for PostgreSQL 17.
            provide.solve_postgresql(Variant(18, vector), options, print)
        release = make_release(
            provide.solve_postgresql(Variant(17, vector), options, print), options
        )
        assert find_update(release, options) is None
        mirror.add("pgvector", "0.8.1", depends=["postgresql 17.*"])
        program = find_update(release, options).program
        assert program.environment.versions == {"pgvector": "0.8.1", "postgresql": "17.1"}
        assert program.extensions == vector


@pytest.mark.slow
def test_a_machine_without_the_running_release_builds_with_the_held_icu(tmp_path):
    with Mirror() as mirror:
        for icu, version in (("78", "18.2"), ("80", "18.3")):
            mirror.add("icu", f"{icu}.1")
            mirror.add("postgresql", version, depends=[f"icu {icu}.*"])
        options = mirror.create_workshop(tmp_path).options

        def solve(*held):
            holding = dataclasses.replace(options, held_packages=held)
            return provide.solve_postgresql(Variant(18), holding, print).environment.versions

        assert solve() == {"icu": "80.1", "postgresql": "18.3"}
        assert solve("conda:icu/78") == {"icu": "78.1", "postgresql": "18.2"}
        with pytest.raises(ConflictError):
            solve("conda:icu/76")
