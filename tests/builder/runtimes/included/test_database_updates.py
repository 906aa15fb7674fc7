"""Tests that a database update keeps the package source, major version and ICU version.

ICU defines the sort order of text, so another major version can invalidate PostgreSQL's indexes.
"""

import pytest
from msgspec.structs import replace

from builder.runtimes.included import provide
from builder.runtimes.included.outdated import BundledRelease, find_update
from builder.runtimes.included.versions import Program
from builder.source import deb
from hart.ident import Ident
from hart.runtime.postgresql_variant import Variant
from steadlib.errors import ConflictError, NotFoundError
from tests.support.builder.conda_mirror import Mirror
from tests.support.builder.workshop import Workshop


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
