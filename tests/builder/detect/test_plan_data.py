"""Tests for how a generated plan migrates, keeps and shares an application's data.

A plan (plan.toml) says how to build and run an application, and `stead plan init` generates one
from the source code. Findings are the notes that this command prints. A trial run starts the
application in a sandbox during its first build, to verify what detection guessed.

The package (`pkg.path`) is read-only, so a service writes to its data directory
(`pkg.svc_data_path`). The script hooks/init runs before every start, and hooks/release runs once
for each new release.
"""

from __future__ import annotations

import pytest

from builder.detect.application import TrialResult
from hart.toml import loads
from tests.support.builder.sample_applications import (
    C_MAIN,
    EXPRESS,
    FASTAPI,
    FLASK,
    GO_MAIN,
    JAVA_MAIN,
    RUST_MAIN,
    generate_plan_for,
)

GO_WITH_RELEASE_COMMAND = {
    "go.mod": "module acme.org/parcels\n",
    "Procfile": "release: ./parcels migrate\nweb: ./parcels\n",
    "main.go": GO_MAIN
    + (
        'open("parcels.db", "w")\ntemplate.ParseGlob("templates/*.html")\n'
        'http.ListenAndServe(":8088", nil)'
    ),
    "templates/a.html": "",
}


# --- Database setup and migrations


@pytest.mark.parametrize(
    ("files", "command"),
    [
        (GO_WITH_RELEASE_COMMAND, "exec {{sh pkg.path}}/bin/shop migrate"),
        (
            GO_WITH_RELEASE_COMMAND
            | {
                "Procfile": "release: KIND=up bin/parcels migrate && ./seed.sh\nweb: bin/parcels\n",
                "seed.sh": "",
            },
            "KIND=up {{sh pkg.path}}/bin/shop migrate && exec ./seed.sh",
        ),
        (
            {
                "Cargo.toml": '[package]\nname = "parcels"\n',
                "src/main.rs": RUST_MAIN + '("0.0.0.0:3001")',
                "Procfile": (
                    "release: ./target/release/parcels migrate\nweb: ./target/release/parcels\n"
                ),
            },
            "exec {{sh pkg.path}}/bin/shop migrate",
        ),
        (
            {
                "Makefile": "parcels: main.c\n\t$(CC) -o $@ $^\n",
                "main.c": C_MAIN + "int port = argc > 1 ? atoi(argv[1]) : 8070;",
                "Procfile": "release: ./parcels --migrate\nweb: ./parcels $PORT\n",
            },
            "exec {{sh pkg.path}}/bin/shop --migrate",
        ),
        (
            {
                "pom.xml": "<project><version>1.1</version></project>",
                "src/main/java/Main.java": JAVA_MAIN + "server.listen(8001)",
                "Procfile": (
                    "release: java -cp target/classes Migrate up\n"
                    "web: java -cp target/classes Main\n"
                ),
            },
            "exec java -cp {{sh pkg.path}}/lib/'*' Migrate up",
        ),
        (
            {"index.php": "<?php echo 1;", "Procfile": "release: php artisan migrate --force\n"},
            "exec php artisan migrate --force",
        ),
        ({"index.html": "", "make.sh": "", "Procfile": "release: sh make.sh\n"}, "exec sh make.sh"),
    ],
)
def test_the_release_command_of_a_procfile_runs_before_the_service(
    files: dict[str, str], command: str
) -> None:
    """The command uses the packaged binary in every language.

    If each host has its own database, the command runs before every start.
    """
    hook = "hooks/init" if "parcels.db" in files.get("main.go", "") else "hooks/release"
    assert generate_plan_for(files).files[hook].endswith(f"\n{command}\n")


def test_unavailable_release_command_is_reported() -> None:
    """Otherwise the service would appear healthy while running without its tables."""
    generated = generate_plan_for(
        GO_WITH_RELEASE_COMMAND | {"Procfile": "release: goose up\nweb: ./parcels\n"}
    )
    assert "hooks/init" not in generated.files
    assert "omits the release command goose up" in "\n".join(map(str, generated.findings))


def test_flask_tables_are_created_before_the_first_start() -> None:
    """`init-db` runs only once because it may drop tables. Flask-Migrate runs on every start."""
    commands = (
        '@click.command("init-db")\ndef init_db(): ...\n'
        'path = os.path.join(app.instance_path, "shop.sqlite")\n'
    )
    files = {"requirements.txt": "flask\n", "app.py": FLASK, "db.py": commands}
    init_hook = generate_plan_for(files).files["hooks/init"]
    assert init_hook.endswith('\n[ -n "$(ls -A instance)" ] || flask --app app:app init-db\n')
    migrated = {**files, "requirements.txt": "flask\nFlask-Migrate\n", "migrations/env.py": ""}
    assert (
        generate_plan_for(migrated)
        .files["hooks/init"]
        .endswith("\nexec flask --app app:app db upgrade\n")
    )


def test_alembic_or_prestart_script_becomes_the_release_hook() -> None:
    """FastAPI's container images run prestart.sh before the application."""
    files = {
        "requirements.txt": "fastapi\nuvicorn\nalembic\n",
        "main.py": FASTAPI,
        "alembic.ini": "",
    }
    assert generate_plan_for(files).files["hooks/release"].endswith("\nexec alembic upgrade head\n")
    assert (
        generate_plan_for({**files, "scripts/prestart.sh": ""})
        .files["hooks/release"]
        .endswith("\nexec bash scripts/prestart.sh\n")
    )


# --- Persistent paths


def test_a_compiled_program_starts_in_its_data_directory_with_links_to_its_files() -> None:
    """Files written to relative paths then persist per instance, even if detection misses them."""
    generated = generate_plan_for(GO_WITH_RELEASE_COMMAND)
    plan = loads(generated.files["plan.toml"], thing="")
    assert "pkg_svc_data_path" not in plan["steps"]["install"]
    start = "cd {{sh pkg.svc_data_path}}\nln -sfn {{sh pkg.path}}/app/templates templates\n"
    assert plan["service"]["setup"].startswith(start)
    assert "set -e\n" in generated.files["hooks/init"]
    findings = "\n".join(map(str, generated.findings))
    assert "runs in the service's data directory" in findings
    assert "runs PACKAGE/bin/shop migrate before each start (Procfile" in findings


@pytest.mark.parametrize(
    "extra_code",
    [
        'filepath.Walk("templates", load)',  # Walk does not follow symlinks.
        'http.Handle("/", http.FileServer(http.Dir(".")))',  # This would expose the database.
        'os.MkdirAll("templates/cache", 0755)',  # This mixes packaged files and data.
    ],
)
def test_program_that_cannot_use_symlinks_starts_in_the_package_directory(extra_code: str) -> None:
    text = generate_plan_for(
        GO_WITH_RELEASE_COMMAND
        | {"main.go": GO_WITH_RELEASE_COMMAND["main.go"] + f"\n{extra_code}\n"}
    ).files["plan.toml"]
    assert "cd {{sh pkg.path}}/app\n" in text
    assert '"app/parcels.db"' in text


def test_flask_instance_folder_is_persistent_data() -> None:
    """The file name of the database alone does not reveal its location."""
    code = FLASK + "path = os.path.join(app.instance_path, 'shop.sqlite')\n"
    text = generate_plan_for({"app.py": code, "requirements.txt": "flask\n"}).files["plan.toml"]
    assert 'data = ["app/instance/"]' in text
    assert "shop.sqlite" not in text


def test_paths_created_at_runtime_are_persistent_data() -> None:
    """The paths must move to the data directory because a package is read-only."""
    code = (
        "os.makedirs('uploads')\ndb = sqlite3.connect('notes.db')\n"
        "socketserver.TCPServer(('', 80), H).serve_forever()\n"
    )
    text = generate_plan_for(
        {"main.py": code, ".env.example": "DATABASE_URL=sqlite:///./cache/x.db\n"}
    ).files["plan.toml"]
    assert loads(text, thing="")["service"]["data"] == [
        "app/cache/",
        "app/notes.db",
        "app/uploads/",
    ]


def test_existing_directory_that_is_written_to_is_persistent_data() -> None:
    """The packaged files become the directory's initial content."""
    code = (
        "const file = path.join(__dirname, 'data', 'notes.json');\nfs.writeFileSync(file, text);\n"
    )
    text = generate_plan_for(
        {
            "package.json": '{"scripts": {"start": "node a.js"}}',
            "a.js": EXPRESS + code,
            "data/notes.json": "[]",
        }
    ).files["plan.toml"]
    assert loads(text, thing="")["service"]["data"] == ["app/data/"]


def test_data_path_variables_point_to_the_data_directory() -> None:
    """The defaults are container paths, which a service cannot write to."""
    code = (
        "const file = process.env.SQLITE_DB_LOCATION || '/etc/todos/todo.db';\n"
        "const dir = process.env.UPLOAD_DIR ?? './files/';\n"
    )
    generated = generate_plan_for(
        {
            "package.json": '{"scripts": {"start": "node a.js"}}',
            "a.js": EXPRESS + code,
            ".env.example": "UPLOAD_DIR=files\n",
        }
    )
    assert (
        "export SQLITE_DB_LOCATION={{sh pkg.svc_data_path}}/todo.db\n"
        in generated.files["plan.toml"]
    )
    assert "export UPLOAD_DIR={{sh pkg.svc_data_path}}/files\n" in generated.files["plan.toml"]
    assert "mkdir -p {{sh pkg.svc_data_path}}/files\n" in generated.files["plan.toml"]
    assert "upload_dir" not in generated.files["default.toml"]


# --- Two instances that use the same data


@pytest.mark.parametrize(
    ("server", "concurrency_problem", "expected"),
    [
        ("gunicorn", "", (["{{cfg.host}}:{{cfg.port}}"], True)),
        ("gunicorn", "a second instance fails on a lock", (["{{cfg.host}}:{{cfg.port}}"], False)),
        ("waitress", "", ([], True)),
        ("waitress", None, ([], False)),
    ],
)
def test_overlap_is_enabled_only_if_the_trial_ran_two_instances_safely(
    server: str, concurrency_problem: str | None, expected: tuple[list[str], bool]
) -> None:
    """With `overlap`, an update starts the new instance while the old one still runs.

    `beside` is the problem that the trial found with two instances: "" for none, and None for
    unknown. `expected` is (listen, overlap). `listen` lists the sockets that the supervisor opens
    for the server, which the plan uses for gunicorn but not for waitress.
    """
    files = {"requirements.txt": f"flask\n{server}\n", "app.py": FLASK}
    service = loads(
        generate_plan_for(
            files, TrialResult(listens=True, health="/", beside=concurrency_problem)
        ).files["plan.toml"],
        thing="plan.toml",
    )["service"]
    assert (service.get("listen", []), service.get("overlap", False)) == expected


@pytest.mark.parametrize("shares", [False, True])
def test_overlap_requires_both_instances_to_share_their_data(
    shares: bool,
) -> None:
    """An instance that reads a file only at startup would overwrite the other's later writes."""
    code = (
        f"{EXPRESS}\nconst file = process.env.DATA_FILE || 'notes.json'\n"
        "fs.writeFileSync(file, '[]')\n"
    )
    generated = generate_plan_for(
        {"package.json": '{"name": "notes"}', "server.js": code},
        # Two instances ran without a problem. `shares` is whether they used the same data.
        TrialResult(listens=True, health="/", beside="", shares=shares),
    )
    assert "DATA_FILE" in generated.files["plan.toml"]
    assert (
        loads(generated.files["plan.toml"], thing="plan.toml")["service"].get("overlap", False)
        is shares
    )


def test_migrations_of_a_database_server_do_not_stop_an_application_with_files() -> None:
    """The init hook would run them after the old instance has stopped."""
    uploads = 'path = os.path.join(app.instance_path, "uploads")\nos.environ["DATABASE_URL"]\n'
    files = {
        "requirements.txt": "flask\nFlask-Migrate\npsycopg2-binary\n",
        "migrations/env.py": "",
        ".env.example": "DATABASE_URL=postgresql://shop:shop@localhost/shop\n",
        "app.py": FLASK + uploads,
    }
    generated = generate_plan_for(files).files
    assert "hooks/init" not in generated
    assert generated["hooks/release"].endswith("\nexec flask --app app:app db upgrade\n")


@pytest.mark.parametrize(
    ("before", "hook"),
    [
        ("flask db upgrade; flask translate compile;", "exec flask db upgrade"),
        ("cd src && alembic upgrade head &&", "cd src && exec alembic upgrade head"),
        ("flask translate compile &&", None),
        ("until flask db upgrade; do sleep 1; done;", None),
    ],
)
def test_a_migration_in_the_start_command_also_runs_before_the_old_instance_stops(before, hook):
    procfile = f"web: {before} gunicorn app:app\n"
    files = {"requirements.txt": "flask\ngunicorn\n", "app.py": FLASK, "Procfile": procfile}
    script = generate_plan_for(files).files.get("hooks/release")
    assert (script and script.splitlines()[-1]) == hook
