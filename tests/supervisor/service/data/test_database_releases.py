"""A database keeps its major version and collation library when a newer server is installed."""

import pytest

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.root import Root
from supervisor.service.data.database_releases import find_release_for_data
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_supervisor import simulated

RELEASE = "20260101000000"
# The header of a dump file that Redis 7.0.15 wrote.
SNAPSHOT = "REDIS0010?\tredis-ver\x067.0.15"


def install(root, name, version, collation=None):
    """Install a database server and return its release.

    `collation` identifies its collation library, such as "libc" or version "78". A server with a
    collation also gets the conda-forge dependency that marks Stead's own database packages.
    """
    files = {}
    if collation is not None:
        dependency = f"{install_package(root, f'me/conda-{name}/1/{RELEASE}')}\n"
        files = {"DEPS": dependency, "TDEPS": dependency, "STEAD_COLLATION": collation}
    return str(install_package(root, f"me/{name}/{version}/{RELEASE}", files=files))


def write_data(root, files):
    (root.service("db") / "data/pgdata").mkdir(parents=True)
    for name, text in files.items():
        (root.service("db") / "data" / name).write_text(f"{text}\n")


@pytest.mark.parametrize(
    ("ident", "files", "expected"),
    [
        # Without data, the newest release is chosen.
        ("postgresql", {}, "18.7"),
        # Both the major version and the collation must match, which rules out 15.18 and 18.7.
        ("postgresql", {"pgdata/PG_VERSION": 15}, "15"),
        ("postgresql", {"pgdata/PG_VERSION": 18, "pgdata/STEAD_COLLATION": "78"}, "18.6"),
        # If no candidate can open the data, the newest candidate is chosen.
        ("postgresql", {"pgdata/PG_VERSION": 14}, "18.7"),
        ("postgresql/18.4", {"pgdata/PG_VERSION": 15}, "18.4"),
        ("redis", {}, "8.8.0"),
        ("redis", {"dump.rdb": SNAPSHOT}, "7.0.15"),
        # This marker file is the user's consent to an upgrade.
        ("redis", {"dump.rdb": SNAPSHOT, "convert-to-8": ""}, "8.8.0"),
        # This package is not installed.
        ("web", {}, None),
    ],
)
def test_the_newest_release_that_opens_the_data_is_chosen(tmp_path, ident, files, expected):
    root = Root(tmp_path)
    collations = {"15": None, "15.18": "libc", "18.4": "78", "18.6": "78", "18.7": "80"}
    for version, collation in collations.items():
        install(root, "postgresql", version, collation)
    install(root, "redis", "7.0.15")
    install(root, "redis", "8.8.0", collation="")
    write_data(root, files)
    package = find_release_for_data(InstalledTree(root), Ident.parse(f"me/{ident}"), "db")
    assert (package and package.ident.version) == expected


def test_other_packages_of_the_same_name_get_their_newest_release(tmp_path):
    """Without a conda-forge dependency, a package is not Stead's own, so its data is not
    checked.
    """
    root = Root(tmp_path)
    install(root, "redis", "7.0.15")
    newest = install(root, "redis", "8.0.2")
    write_data(root, {"dump.rdb": SNAPSHOT})
    package = find_release_for_data(InstalledTree(root), Ident("me", "redis"), "db")
    assert str(package.ident) == newest


def test_svc_commands_keep_a_database_on_its_version_when_a_newer_one_is_loaded(tmp_path):
    root = Root(tmp_path)
    old, new = (
        install(root, "postgresql", "15"),
        install(root, "postgresql", "18.6", collation="78"),
    )
    write_data(root, {"pgdata/PG_VERSION": 15})
    load = "load me/postgresql --wait 60 --name"
    with simulated(root) as host:
        for commands in (
            [f"{load} db"],
            [f"{load} staging", "restart db"],
            ["stop db", "start db"],
            [f"{load} db --force"],
            ["unload db", f"{load} db"],
        ):
            for command in commands:
                assert host.stead("svc", *command.split()).returncode == 0
            assert host.service_status("db")["release"] == old
        assert host.service_status("staging")["release"] == new


def test_cleanup_keeps_releases_needed_by_the_data_of_an_unloaded_database(tmp_path):
    root = Root(tmp_path)
    needed = {install(root, "postgresql", "15"), install(root, "redis", "7.0.15")}
    install(root, "postgresql", "18.6", collation="78")
    install(root, "redis", "7.0.9")
    for path in root.pkgs.glob("*/*/*/*/IDENT"):
        path.touch()  # Newer files would count as added, which also keeps a release.
    write_data(root, {"pgdata/PG_VERSION": 15, "dump.rdb": SNAPSHOT})
    tree = InstalledTree(root)
    tree.remove_unused(tree.list_directories())
    assert set(map(str, tree.list_directories())) == needed
    # Once the data is gone, no release is needed.
    root.service("db").rename(tmp_path / "purged")
    tree.remove_unused(tree.list_directories())
    assert not tree.list_directories()


def test_newer_release_without_a_required_extension_is_not_chosen(tmp_path):
    root = Root(tmp_path)
    current, _ = (
        Ident.parse(install(root, "postgresql", v, collation="78")) for v in ("18.4", "18.6")
    )
    (root.package(current) / "STEAD_EXTENSIONS").write_text("postgis vector\n")
    files = {"PG_VERSION": 18, "STEAD_COLLATION": 78, "STEAD_EXTENSIONS": "vector"}
    write_data(root, {f"pgdata/{name}": text for name, text in files.items()})
    assert find_release_for_data(InstalledTree(root), current.family, "db").ident == current
