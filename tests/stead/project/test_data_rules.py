"""Tests of detecting local data files, which restrict an application to a single host."""

import pytest

from hart.runtime.local_files import find_data_paths
from stead.files.project_file import Project
from stead.hosts.login import Login
from stead.project.agent_protocol.replies import Package
from stead.project.data_rules import reject_split_data
from steadlib.errors import ConflictError

TWO_HOSTS = (Login.parse("a"), Login.parse("b"))


def test_only_literal_paths_inside_data_directory_count_as_data() -> None:
    """The directory itself, hidden paths, paths with variables and comments are ignored."""
    hook = """cd {{sh pkg.svc_data_path}}
    export HOME={{sh pkg.svc_data_path}}
    export DATA_DIR={{sh pkg.svc_data_path}}/guests XDG_CACHE_HOME={{sh pkg.svc_data_path}}/.cache/
    known={{sh pkg.svc_data_path}}/.first/$name own={{sh pkg.svc_data_path}}/$name
    # pg_dump --file={{sh pkg.svc_data_path}}/before.dump
    """
    assert find_data_paths([hook, 'db = "{{ pkg.svc_data_path }}/state/app.db"']) == [
        "guests",
        "state/app.db",
    ]


@pytest.mark.parametrize(("declared", "files"), [(["guests"], []), ([], ["guests"])])
def test_declared_or_existing_data_files_prevent_second_host(
    declared: list[str], files: list[str]
) -> None:
    package = Package(data_paths=declared)
    with pytest.raises(ConflictError, match="stores data in guests"):
        reject_split_data(Project(name="s", hosts=TWO_HOSTS), package, files)
    reject_split_data(Project(name="s", hosts=TWO_HOSTS, allows_separate_data=True), package, files)
    reject_split_data(Project(name="s", hosts=TWO_HOSTS[:1]), package, files)
