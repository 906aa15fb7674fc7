"""`stead apply --refresh` does not pass over a server that the fleet has from a project."""

from unittest.mock import MagicMock

import pytest

from stead.apply.packages.building import BuildJob
from stead.apply.packages.plan_preparation import refresh_runtimes
from stead.files.fleet_file import parse_fleet_file
from stead.hosts.replies import IncludedPackage, PackageUpdate
from steadlib.errors import ConflictError, ErrorCode
from supervisor.fleet.core.declaration import Declaration

VECTOR = "linux-64/pgvector-0.8.0-h0_0.conda"


@pytest.fixture
def builder(monkeypatch):
    builder = MagicMock()
    builder.check_packages.side_effect = lambda packages, **_: [
        PackageUpdate(ident=package.ident, reason="there are updates") for package in packages
    ]
    monkeypatch.setattr(BuildJob, "open_builder", lambda *_, **__: builder)
    return builder


def refresh(directory, version, conda_files=()):
    origin, kind, _ = version.split("/")
    document = {
        "fleet": {"name": "shop"},
        "hosts": {"h1": ["db"]},
        "service": {
            "shop": {"plan": ".", "roles": ["db"]},
            f"shop-{kind}": {"ident": f"{origin}/{kind}", "roles": ["db"]},
        },
    }
    fleet = parse_fleet_file(document, str(directory / "fleet.toml"))
    release, state, machines = f"{version}/20260101000000", MagicMock(), MagicMock()
    state.fleet.declaration = Declaration()
    state.get_group.return_value.release = release
    machines.find_copy.return_value.agent.call.return_value = [
        IncludedPackage(
            ident=release,
            built_at=0,
            requirement=None,
            manifest="",
            libraries=[],
            conda_files=list(conda_files),
        )
    ]

    def create_job(name):
        return BuildJob(fleet, machines, name, "x86_64-linux", {})

    return list(refresh_runtimes(fleet, state, create_job, sandbox=True, is_dry_run=False))


@pytest.mark.parametrize(
    ("version", "conda_files", "plan"),
    [
        ("shop/postgresql/17.2", [], "postgresql@17"),
        ("shop/postgresql/15.4", [VECTOR], "postgresql@15+vector"),
        ("shop/mariadb/10.11.6", [], "mariadb"),
        ("shop/redis/7.2.4", [], "redis"),
    ],
)
def test_an_outdated_server_needs_its_plan(tmp_path, builder, version, conda_files, plan):
    with pytest.raises(ConflictError) as caught:
        refresh(tmp_path, version, conda_files)
    assert caught.value.error_code == ErrorCode.MISSING_LINES
    assert [item["line"] for item in caught.value.data["lines"]] == [f'plan = "{plan}"']
    assert builder.check_packages.call_args.kwargs == {"should_rebuild": False}


def test_a_current_server_needs_nothing(tmp_path, builder):
    builder.check_packages.side_effect = lambda *_, **__: []
    assert refresh(tmp_path, "shop/postgresql/17.2") == []


@pytest.mark.usefixtures("builder")
@pytest.mark.parametrize("version", ["shop/redis/99.0.0", "core/postgresql/17.2"])
def test_no_plan_is_advised_for_a_downgrade_or_a_foreign_package(tmp_path, version):
    assert refresh(tmp_path, version) == []
