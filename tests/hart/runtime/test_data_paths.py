"""Find the data paths that a package's templates name."""

from hart.runtime.local_files import find_data_paths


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
