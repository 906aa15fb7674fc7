"""Tests for `stead plan init` with a Dockerfile or with --image.

An image plan packages a container image, whereas a native plan builds from source without one.
"""

import json
import subprocess
import tomllib
from pathlib import Path
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from builder.cli.plan import plan_init
from builder.image.engine import Engine
from builder.plan.checks import check_plan_directory
from builder.plan.folder import read_folder
from builder.plan.model import Plan
from builder.plan.plan_toml import read_plan
from builder.plan.questions import read_questions
from hart.image.launcher.relay import plan_routes
from stead.cli.project import variable_input
from stead.hosts import plan_questions
from stead.hosts.plan_files import list_image_files
from stead.hosts.plan_questions import require_answers
from steadlib.errors import ConflictError, NotFoundError, PlanError, UsageError

pytestmark = pytest.mark.usefixtures("compose_program")

DOCKERFILE = 'FROM base AS web\nCOPY index.html /\nEXPOSE 443 80\nCMD ["serve"]\n'
COMPOSE = """
services:
  web:
    build: &build {context: ., target: web, args: {EDITION: free}}
    ports: ["9001:3000"]
    user: "1000:1000"
    command: [serve, "{{x}}"]
    volumes: ["./uploads:/uploads", "./a.db:/a.db", "/etc/localtime:/etc/localtime", /node_modules]
    healthcheck: {test: [CMD, ok], timeout: 1m30s, retries: 9}
    depends_on: {migrate: {condition: service_completed_successfully}}
    environment:
      TITLE: Shop
      SECRET_KEY: changeme
      ADMIN_PASSWORD: changeme
      DB_TYPE: postgres
      STORE_HOST: postgres
      STORE_PASS: changeme
      DATABASE_URL: postgres://a:changeme@postgres/a
  worker: {build: *build, user: "1000:1000", entrypoint: work, environment: {QUEUE: mail}}
  migrate: {build: *build, user: "1000:1000", command: migrate}
  postgres: {image: "postgres:16"}
  cache: {image: redis, profiles: [large]}
"""


@pytest.fixture(autouse=True)
def _application(tmp_path, monkeypatch) -> None:
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    monkeypatch.setattr("builder.detect.image.generate.find_engine", lambda _: Engine("podman", ""))
    Path("index.html").write_text("hello")


def init(files: dict[str, str], *options: str) -> Plan:
    """Write the files, run `stead plan init`, and return the validated plan."""
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    assert CliRunner().invoke(plan_init, options, catch_exceptions=False).exit_code == 0
    plan = read_plan(Path("habitat/plan.toml").read_text(), thing="plan")
    folder = read_folder(Path("habitat"), schema_file=plan.schema_file)
    assert check_plan_directory(plan, folder, strict=True) == []
    return plan


@pytest.mark.parametrize(
    "names",
    [
        ["Dockerfile", "Dockerfile.alpine", "docker/Dockerfile"],
        ["Containerfile", ".devcontainer/Dockerfile"],
        ["Dockerfile.prod", "Dockerfile"],
        ["docker/Dockerfile", "Dockerfile.dev", "tests/Dockerfile", "docker/nginx/Dockerfile"],
    ],
)
def test_the_production_dockerfile_is_preferred(names) -> None:
    """The first name in each case is the expected choice."""
    image = init(dict.fromkeys(names, DOCKERFILE)).image
    assert (image.dockerfile, image.context, image.ports) == (names[0], ".", {"port": 80})


def test_an_ambiguous_choice_is_left_to_the_user() -> None:
    with pytest.raises(PlanError) as caught:
        init(dict.fromkeys(["Dockerfile.a", "Dockerfile.b"], DOCKERFILE))
    assert caught.value.data["choices"] == ["Dockerfile.a", "Dockerfile.b"]
    assert init({}, "--image", "Dockerfile.b").image.dockerfile == "Dockerfile.b"


@pytest.mark.parametrize("option", ["--native", "--no-run", "--host-runtime", "--kind=static"])
def test_a_native_plan_stays_native(option) -> None:
    assert init({"Dockerfile": DOCKERFILE}, option).image is None
    assert init({}, "--update").image is None
    with pytest.raises(ConflictError):
        init({}, "--image", "Dockerfile")


def test_a_missing_builder_is_an_error_unless_builders_are_disabled(monkeypatch, tmp_path) -> None:
    # Remove the fake Podman that the autouse fixture provides.
    monkeypatch.undo()
    monkeypatch.chdir(tmp_path / "shop")
    with monkeypatch.context() as patch:
        patch.delenv("STEAD_IMAGE_BUILDER")
        patch.setenv("PATH", str(tmp_path))
        with pytest.raises(NotFoundError):
            init({"Dockerfile": DOCKERFILE})
    assert not Path("habitat").exists()
    assert init({"Dockerfile": DOCKERFILE}).image is None


def test_the_plan_is_native_if_the_dockerfile_needs_a_prebuilt_program() -> None:
    assert init({"Dockerfile": "FROM scratch\nCOPY dist/shop /\n"}).image is None


def test_compose_supplies_the_settings_but_no_placeholder_secret() -> None:
    plan = init({"Dockerfile": DOCKERFILE, "compose.yaml": COMPOSE})
    image, service = plan.image, plan.service
    assert (image.target, image.args, image.user) == ("web", {"EDITION": "free"}, "1000:1000")
    assert (image.ports, image.volumes, image.data_files) == (
        {"port": 3000},
        ("/uploads",),
        ("/a.db",),
    )
    # The timeout is Compose's 90 s plus 3 s for entering the container. 30 s is Docker's default.
    assert service.health.numbers == {"interval_s": 30, "timeout_s": 93, "failures": 9}
    # `worker` becomes a process, and `migrate` becomes the release hook.
    assert list(service.processes) == ["worker"]
    assert service.processes["worker"].run == "exec run-image --exec work"
    assert service.processes["worker"].connections == {"QUEUE": "mail"}
    assert Path("habitat/hooks/release").read_text().endswith("exec run-image migrate\n")
    # The database becomes a bind (a service dependency), which sets the connection variables.
    assert list(plan.binds_optional) == ["postgresql"]
    assert image.hosts == {"postgres": "postgresql"}
    assert service.connections == {
        "STORE_PASS": "postgresql.password",
        "DATABASE_URL": "postgres://{postgresql.user}:{postgresql.password}@postgres/a",
    }
    defaults = tomllib.loads(Path("habitat/default.toml").read_text())
    assert (defaults["port"], defaults["postgresql"]["database"]) == (9001, "a")
    assert defaults["env"] == {"TITLE": "Shop", "DB_TYPE": "postgres", "STORE_HOST": "postgres"}
    assert defaults["postgresql"]["server_version"] == 16
    schema = json.loads(Path("habitat/config.schema.json").read_text())
    # The operator must supply the secrets.
    assert schema["properties"]["env"]["required"] == ["SECRET_KEY", "ADMIN_PASSWORD"]
    assert not any("changeme" in path.read_text() for path in Path("habitat").glob("*.*"))


def test_compose_service_that_uses_the_published_image_supplies_volumes() -> None:
    compose = "services: {x: {image: 'ghcr.io/me/shop:2', volumes: ['data:/data']}}"
    assert init({"Dockerfile": DOCKERFILE, "docker/compose.yml": compose}).image.volumes == (
        "/data",
    )


def test_a_development_setup_does_not_override_the_image() -> None:
    """Mounting the source directory (`.:/a`) marks the Compose file as a development setup."""
    compose = "services: {x: {build: ., command: watch, ports: [5173], volumes: ['.:/a', 'd:/d']}}"
    plan = init({"Dockerfile": DOCKERFILE, "compose.yml": compose})
    assert (plan.image.volumes, plan.image.ports) == (("/d",), {"port": 80})
    assert plan.service.run is None


@pytest.mark.parametrize("entry", ["privileged: true", "volumes: ['/run/docker.sock:/s:ro']"])
def test_privileged_container_is_refused(entry) -> None:
    with pytest.raises(PlanError) as caught:
        init({"Dockerfile": DOCKERFILE, "compose.yml": f"services: {{x: {{build: ., {entry}}}}}"})
    assert caught.value.data["privileged"]


def test_a_new_image_and_an_update_keep_the_volumes() -> None:
    old, new = (f"localhost:1/wiki@sha256:{digit * 64}" for digit in "12")
    init({}, "--image", old)
    text = Path("habitat/plan.toml").read_text().replace("[image]", '[image]\nvolumes = ["/d"]')
    init({"habitat/plan.toml": text}, "--image", new)
    assert Path("habitat/plan.toml").read_text() == text.replace(old, new)
    image = init({"Dockerfile": DOCKERFILE}, "--update").image
    assert (image.reference, image.volumes) == (new, ("/d",))
    for options in (["--update", "--native"], ["--image", "missing.tar"]):
        with pytest.raises(UsageError):
            init({}, *options)


def test_copied_build_output_reaches_a_remote_builder_but_secrets_do_not() -> None:
    files = dict.fromkeys(["pom.xml", "target/a.jar", ".env"], "")
    init(files | {"Dockerfile": "FROM base\nCOPY target/*.jar .env /\n"})
    assert list(list_image_files(Path.cwd(), "")) == ["target/a.jar"]


def init_service(fields: dict, files: dict[str, str], **others: dict) -> Plan:
    """Generate a plan from a Compose file whose `web` service has the given fields."""
    compose = json.dumps({"services": {"web": {"build": ".", **fields}, **others}})
    return init({"Dockerfile": DOCKERFILE, "compose.yml": compose, **files})


def test_compose_commands_are_translated_faithfully() -> None:
    fields = {
        "healthcheck": {"test": "set -e\nfalse"},
        "command": "wait db:5432 --port=${P}",
        "environment": {"DB_HOST": "db"},
    }
    service = init_service(fields, {}, db={"image": "postgres"}).service
    assert "'set -e\nfalse'" in service.health.target
    assert service.run == 'exec run-image wait db:5432 --port="${P}"'


def test_no_credential_is_copied_or_silently_dropped() -> None:
    values = {"A": "${A:?}", "ADMIN_API_KEY": "hunter2", "FEED": "ftp://u:hunter2@h", "PASS": None}
    fields = {"environment": values, "build": {"args": {"NPM_TOKEN": "hunter2"}}}
    plan = init_service(fields, {"Dockerfile": "FROM base\nCOPY conf /c", "conf/id_rsa": ""})
    assert plan.image.include == ()
    schema = json.loads(Path("habitat/config.schema.json").read_text())
    assert schema["properties"]["env"]["required"] == list(values)
    assert not any("hunter2" in path.read_text() for path in Path("habitat").iterdir())


@pytest.mark.parametrize("options", [[], ["--native"]])
@pytest.mark.parametrize("env_file", [".env", ".env.example"])
def test_example_file_gives_names_but_no_values(options, env_file) -> None:
    build = {"target": "$MODE", "args": ["A=${MODE:-production}", "B=$MODE", "MODE"]}
    common = {"build": build, "env_file": env_file, "user": "$MODE", "working_dir": "/$MODE"}
    services = {
        "web": {**common, "environment": ["C=$MODE", "D=${MODE-a}"], "ports": ["$PORT:$PORT"]},
        "worker": {**common, "environment": ["E=$MODE"], "command": "node a.js $MODE"},
    }
    files = {
        "Dockerfile": "FROM node\nCMD node a.js",
        "compose.yml": json.dumps({"services": services}),
        "package.json": '{"scripts": {"start": "node a.js"}}',
        "a.js": "app.listen(process.env.PORT)",
        ".env.example": "MODE=laptop\nTITLE=laptop\nPORT=4321\n",
    }
    image = init(files, *options).image
    text = "".join(path.read_text() for path in Path("habitat").iterdir())
    assert [word for word in ("TITLE", "laptop", "4321") if word in text] == ["TITLE"]
    if not options:
        assert (image.args, image.target, image.directory) == ({"A": "production"}, "", "")


@pytest.mark.parametrize(
    "fields",
    [
        {"env_file": ".env"},
        {"env_file": ".env.example"},
        {"environment": ["ADMIN_TOKEN", "STORE"]},
        {"environment": ["ADMIN_TOKEN=${ADMIN_TOKEN:-}", "STORE=$STORE"]},
    ],
)
def test_example_file_shows_which_names_are_credentials_and_connections(fields) -> None:
    example = "ADMIN_TOKEN=laptop\nSTORE=postgresql+asyncpg://laptop:laptop@db/laptop\n"
    plan = init_service(fields, {".env.example": example}, db={"image": "postgres"})
    assert plan.service.connections["STORE"].startswith("postgresql+asyncpg://")
    assert "laptop" not in str(plan)
    schema = json.loads(Path("habitat/config.schema.json").read_text())
    assert schema["properties"]["env"]["required"] == ["ADMIN_TOKEN"]


def test_build_target_is_kept_with_config_mounts_and_reset_for_a_new_image() -> None:
    mounts = ["./config:/config:ro", "./up:/up", "./db.json:/db.json"]
    fields = {"build": {"target": "web"}, "volumes": mounts, "ports": [9000, 9090]}
    image = init_service(fields, {"config/a.js": "", "up/README.md": ""}).image
    assert (image.target, image.volumes, image.data_files) == ("web", ("/up",), ("/db.json",))
    assert image.ports == {"port": 9000}
    # Switching to another image resets the build target, but keeps the volumes.
    image = init({"b/Dockerfile": "FROM a\nCOPY x /", "b/x": ""}, "--image=b/Dockerfile").image
    assert (image.target, image.context) == ("", "b")
    assert init({"a.tar": ""}, "--image=a.tar").image.volumes == ("/up",)


def test_the_variable_of_a_test_database_is_not_bound() -> None:
    """CONTEST merely contains the word TEST, so that variable is still set."""
    source = 'import os\nos.getenv("TESTING_DATABASE_URL"), os.getenv("CONTEST_DATABASE_URL")\n'
    plan = init_service({}, {"config.py": source}, db={"image": "postgres"})
    assert plan.service.connections == {"CONTEST_DATABASE_URL": "postgresql.url"}


def test_volumes_are_read_from_docker_run_examples_in_the_documentation() -> None:
    """Mounts of source code, read-only mounts and the mounts of other images are ignored."""
    manual = """Run `docker run -v $(pwd):/src -v code:/app shop`, or it's better to use:
    docker run --name shop -v db:/var/lib/postgresql postgres
    docker run -d \\
      -v /path/to/pages:/pages --volume=/etc/a:/etc/a:ro acme/shop:2
    """
    plan = init({"Dockerfile": DOCKERFILE + "COPY . /app/\n", "doc/docker.md": manual})
    assert plan.image.volumes == ("/pages",)


def test_a_development_configuration_is_not_deployed() -> None:
    compose = """services:
      web: {build: ., volumes: ["./a-dev.cfg:/a-dev.cfg:ro"], environment: {CONFIG: /a-dev.cfg},
            healthcheck: {test: [CMD, wget, shop.local]}}"""
    plan = init({"Dockerfile": DOCKERFILE, "compose.yml": compose, "a-dev.cfg": ""})
    assert plan.service.health is None
    assert tomllib.loads(Path("habitat/default.toml").read_text())["env"] == {}


def test_plain_http_is_preferred_and_placeholders_are_omitted() -> None:
    compose = "services: {web: {build: ., ports: [%s], environment: ['A=${A}', 'B=${B}']}}"
    files = {"compose-ssl.yml": compose % 443, "compose-http.yml": compose % 8080}
    plan = init({"Dockerfile": DOCKERFILE, ".env.example": "A=your_name\nB=2\n", **files})
    assert plan.image.ports == {"port": 8080}
    assert tomllib.loads(Path("habitat/default.toml").read_text())["env"] == {}


def test_an_unsupported_postgresql_is_replaced_by_the_oldest_supported_one() -> None:
    init({"Dockerfile": DOCKERFILE, "compose.yml": COMPOSE.replace("postgres:16", "postgres:13")})
    defaults = tomllib.loads(Path("habitat/default.toml").read_text())
    assert defaults["postgresql"]["server_version"] == 14


def test_a_development_setup_starts_its_workers_but_not_its_tools() -> None:
    compose = """services:
      web: {build: ., ports: [80], volumes: [".:/app"]}
      mail: {build: ., command: celery worker}
      assets: {build: ., command: npm run watch}
      flower: {build: ., command: celery flower, ports: [5555]}"""
    processes = init({"Dockerfile": DOCKERFILE, "compose.yml": compose}).service.processes
    assert [name for name, process in processes.items() if process.instances != 0] == ["mail"]


def test_database_url_in_a_command_is_replaced_by_the_bind_variable() -> None:
    compose = COMPOSE.replace('"{{x}}"', '"--db=postgres://a:changeme@postgres/a"')
    script = init({"Dockerfile": DOCKERFILE, "compose.yml": compose}).service.run
    assert script.endswith('serve --db="${DATABASE_URL}"')


@pytest.mark.parametrize("has_own_code", [False, True])
def test_a_dockerfile_in_any_directory_without_code_is_used(has_own_code) -> None:
    files = {
        "extras/build.Dockerfile": "FROM go AS a\nCOPY . /a\nFROM base\nCOPY --from=a /a/b /\n",
        "extras/compose.yml": "services: {a: {image: acme/shop, volumes: ['d:/shared']}}",
        "extras/tool.js" if has_own_code else "extras/notes": "",
    }
    image = init(files).image
    if has_own_code:
        assert image is None
    else:
        assert (image.context, image.volumes) == (".", ("/shared",))


def test_nested_settings_are_bound_to_the_database() -> None:
    files = {
        "compose.yml": "services: {db: {image: postgres}}",
        ".env.example": "DATABASE__HOSTNAME=localhost\nDATABASE__PASSWORD=a\n",
    }
    assert "DATABASE__PASSWORD" in init({"Dockerfile": DOCKERFILE, **files}).service.connections


@pytest.mark.parametrize("separator", [" ", ","])
def test_allowed_hosts_get_the_separator_of_the_settings(separator) -> None:
    code = f'hosts = os.environ.get("ALLOWED_HOSTS", "*").split("{separator}")'
    lines = init_service({"command": "serve"}, {"settings.py": code}).service.run.splitlines()
    # Run the body of the generated script on a comma-separated value, and print the result.
    script = "\n".join(["export ALLOWED_HOSTS=a,b", *lines[:-1], "printenv ALLOWED_HOSTS"])
    assert subprocess.getoutput(script).split(separator) == ["a", "b"]


def read_defaults() -> dict:
    return tomllib.loads(Path("habitat/default.toml").read_text())


def list_open_questions(*accepted: str, environment: str = "production") -> list[str]:
    """Return the omissions for which `stead up` stops."""
    try:
        plan_questions.require_answers(
            Path(), environment, accepted, command="up", set_command="set"
        )
    except ConflictError as error:
        return error.data["omissions"]
    return []


@pytest.mark.parametrize(
    ("server", "fields", "key"),
    [
        ("POSTGRES_PASSWORD=hunter2", {"environment": ["DB_PASS=hunter2", "B=app"]}, "DB_PASS"),
        ("POSTGRES_PASSWORD=${P}", {"environment": ["ANY=${P}"]}, "ANY"),
        ("POSTGRES_PASSWORD_FILE=/run/secrets/p", {"secrets": ["p"]}, "/run/secrets/p"),
    ],
)
def test_a_generated_password_arrives_where_compose_says(server, fields, key) -> None:
    values = [server, "POSTGRES_USER=ann"]
    db = {"build": "db", "profiles": ["a"], "environment": values, "secrets": ["p"]}
    files = {"db/Dockerfile": "FROM postgres:17"}
    plan = init_service({"depends_on": ["db"], **fields}, files, db=db)
    assert plan.service.connections == {key: "postgresql.password"}
    assert read_defaults()["postgresql"] == {"account": "ann", "password": "", "server_version": 17}
    assert list_open_questions() == []


def test_an_update_keeps_the_login_of_the_existing_server() -> None:
    db = {"image": "postgres", "environment": ["POSTGRES_DB=shop", "POSTGRES_PASSWORD=a"]}
    init_service({"environment": ["DB_NAME=shop", "DB_PASS=a"]}, {}, db=db)
    plan = init({"habitat/default.toml": '[postgresql]\naccount = "app"'}, "--update")
    assert read_defaults()["postgresql"] == {"account": "app", "password": ""}
    assert plan.service.connections["DB_NAME"] == "postgresql.database"


def test_process_settings_are_carried_over_but_reloading_is_not() -> None:
    fields = {"init": True, "stop_grace_period": "1m", "stop_signal": "SIGINT", "mem_limit": "1g"}
    worker = {"build": ".", "command": "work", **fields}
    plan = init_service(
        {"command": "serve --reload --reload-dir a -v", **fields}, {}, worker=worker
    )
    assert (plan.image.init, plan.service.run) == (True, "exec run-image serve -v")
    for process in (plan.service, plan.service.processes["worker"]):
        assert (process.stop_timeout_s, process.stop_signal) == (60, "INT")
        assert process.limits["memory"]


def test_the_proxy_serves_only_the_public_locations_of_nginx() -> None:
    text = """location /static/ { alias /s/; } location /media/ { root /srv; }
        location /paid/ { alias /srv/media/paid/; internal; }"""
    nginx = {"image": "nginx", "volumes": ["s:/s", "m:/srv/media", "./a.conf:/a.conf"]}
    fields = {"volumes": ["s:/app/static", "m:/app/media"]}
    files = {"a.conf": text, "settings.py": 'STATIC_ROOT = BASE_DIR / "static"'}
    image = init_service(fields, files, front=nginx, mail={"image": "mailpit"}).image
    assert image.static == {"/static": "/app/static", "/media": "/app/media"}
    assert (image.volumes, list_open_questions()) == (("/app/media",), ["access"])


def test_omissions_stop_a_deployment_until_each_is_resolved_or_accepted() -> None:
    fields = {"env_file": ".env.prod", "secrets": ["api_key"]}
    init_service(fields, {"manage.py": ""}, db={"image": "postgres"}, search={"image": "solr"})
    expected = ["database.db", "env_file.env.prod", "variables", "service.search", "migrations"]
    assert list_open_questions() == list_open_questions() == expected
    questions = read_questions(Path("habitat/questions.toml"))
    with Path("habitat/plan.toml").open("a") as plan:
        plan.write(questions["database.db"].advice.splitlines()[-1])
    subprocess.run(["sh", "-c", questions["migrations"].advice], check=True)
    plan_questions.record_answers(Path(), "production", [".env.prod", "env.API_KEY"])
    assert list_open_questions() == ["service.search"]
    assert list_open_questions("service.search") == list_open_questions() == []
    # Each environment has its own variables.
    assert list_open_questions("variables", environment="staging") == ["env_file.env.prod"]
    assert list_open_questions(environment="staging") == ["env_file.env.prod"]
    assert list_open_questions(environment="demo") == ["env_file.env.prod", "variables"]


@pytest.mark.parametrize("options", [[], ["--native"]])
def test_an_unreadable_compose_file_stops_a_deployment(options) -> None:
    init({"Dockerfile": DOCKERFILE, "compose.yml": "services: ["}, *options)
    assert list_open_questions() == ["compose.yml"]


def test_build_arguments_and_secrets_come_from_the_environment(monkeypatch) -> None:
    image = init_service({"build": {"args": ["API=${URL}"], "secrets": ["npm"]}}, {}).image
    assert (image.args_from_env, image.secrets) == ({"API": "URL"}, {"npm": "NPM"})
    monkeypatch.delenv("NPM", raising=False)
    assert list_open_questions() == ["build"]
    monkeypatch.setenv("NPM", "a")
    assert list_open_questions() == []


def test_a_password_variable_that_names_a_secret_file_is_kept() -> None:
    db = {"image": "mysql", "secrets": ["p"], "environment": ["MYSQL_PASSWORD_FILE=/run/secrets/p"]}
    init_service({"secrets": ["p"], "environment": ["DB_PASSWORD=/run/secrets/p"]}, {}, db=db)
    assert read_defaults()["env"] == {"DB_PASSWORD": "/run/secrets/p"}


POSTGRES = {"image": "postgres"}


def read_plan_files() -> str:
    return "".join(path.read_text() for path in Path("habitat").glob("*.*"))


@pytest.mark.parametrize(
    "line",
    [
        "B=postgres://u:p@db/x?sslpassword=hunter2",
        """B='{"db":"postgres://u:p@db/x","key":"hunter2"}'""",
        "B='host=db password=p sslpassword=hunter2'",
        "B=postgres://u:p@db/hunter2",
        "B_DATABASE_URL=postgres://u:p@hunter2.example.com/x",
        "B_DB_HOST=hunter2.example.com\nB_DB_PASSWORD=p",
    ],
)
def test_a_sample_that_is_more_than_the_main_database_is_asked_for(line) -> None:
    files = {".env": f"A=postgres://u:p@localhost/x?schema=public\n{line}"}
    plan = init_service({"env_file": ".env"}, files, db=POSTGRES)
    assert list(plan.service.connections) == ["A"]
    assert "hunter2" not in read_plan_files()
    assert f"connection.{line.partition('=')[0]}" in list_open_questions()


@pytest.mark.parametrize(
    "form",
    [
        "{user}:{password}@tcp({host}:{port})/{database}?parseTime=true",
        "Server={host};Port={port};Database={database};User Id={user};Password={password}",
        "jdbc:mysql://{host}:{port}/{database}?user={user}&password={password}",
    ],
)
def test_a_sample_connection_string_keeps_its_form(form) -> None:
    sample = form.format(user="u", password="p", host="db", port=1, database="x")
    plan = init_service({"env_file": ".env"}, {".env": f"A='{sample}'"}, db={"image": "mysql"})
    assert plan.service.connections == {"A": form.replace("{", "{mariadb.")}


def test_a_native_plan_copies_no_unknown_option_of_an_example() -> None:
    files = {"Procfile": "web: ./a", ".env.example": "A=postgres://db/x?token=hunter2"}
    assert "A" in init(files).service.connections
    assert "hunter2" not in read_plan_files()


def test_a_second_declared_database_is_a_question() -> None:
    values = ["A=postgres://u:p@db/one", "B=postgres://u:p@db/two"]
    init_service({"environment": values}, {}, db=POSTGRES)
    assert list_open_questions() == ["connection.B"]


@pytest.mark.parametrize("password", ["hunter2", "${P}"])
def test_a_password_inside_json_is_generated(password) -> None:
    text = '{"url": "jdbc:postgresql://db/a", "a.password" : "%s"}'
    values = {"A": text % password, "POSTGRESDB_ROOT_PASSWORD": password}
    db = POSTGRES | {"environment": {"POSTGRES_PASSWORD": password}}
    plan = init_service({"environment": values}, {".env": "P=hunter2"}, db=db)
    assert plan.service.connections["A"] == text % "{postgresql.password}"
    assert "hunter2" not in read_plan_files()
    assert list_open_questions() == []


@pytest.mark.parametrize(
    ("setting", "code", "literal", "questions"),
    [
        ("MYSQL_RANDOM_ROOT_PASSWORD=1", "", None, ["database.db"]),
        ("MYSQL_ALLOW_EMPTY_PASSWORD=1", "", "", ["password.db"]),
        ("MYSQL_ROOT_PASSWORD=${P:-a}", "", "a", ["password.db"]),
        ("MYSQL_ROOT_PASSWORD=a", "process.env.DB_PASSWORD", None, []),
    ],
)
def test_a_literal_password_is_a_last_resort(setting, code, literal, questions) -> None:
    db = {"image": "mysql", "environment": [setting]}
    init_service({"environment": ["DB_HOST=db"]}, {"a.js": code}, db=db)
    assert read_defaults()["mariadb"].get("literal_password") == literal
    assert list_open_questions() == questions


@pytest.mark.parametrize(
    "text",
    [
        "location /m/ { alias /m/; } location /m/private/ { internal; alias /m/private/; }",
        "location /m/ { alias /m/; secure_link $arg_a; }",
        "location /m/ { alias /m/; location /m/a/ { proxy_pass http://web; } }",
        "location /m/ { alias /m/; if ($a) { return 403; } }",
        "location /m/ { alias /m/; } location ~ [.]pdf$ { proxy_pass http://web; }",
        "location /m/ { alias /m/; } location = /m/a { return 404; }",
        "location / { auth_request /a; location /m/ { alias /m/; } }",
        "server { deny all; location /m/ { alias /m/; } }",
        "handle_path /m/* {\nroot * /m\nforward_auth web\nfile_server\n}",
    ],
)
def test_a_protected_directory_is_not_served(text) -> None:
    nginx = {"image": "nginx", "volumes": ["m:/m", "./a.conf:/a.conf"]}
    image = init_service({"volumes": ["m:/media"]}, {"a.conf": text}, front=nginx).image
    assert (image.static, list_open_questions()) == ({}, ["access"])


@pytest.mark.parametrize("code", ["", 'STATIC_ROOT = "/static"\nMEDIA_ROOT = "/static/media"'])
def test_a_static_volume_that_may_hold_uploads_is_kept(code) -> None:
    nginx = {"image": "nginx", "volumes": ["s:/s", "./a.conf:/a.conf"]}
    files = {"a.conf": "location /s/ { alias /s/; }", "settings.py": code}
    image = init_service({"volumes": ["s:/static"]}, files, front=nginx).image
    assert (image.volumes, list_open_questions()) == (("/static",), ["volume.static"])
    plan = Path("habitat/plan.toml")
    plan.write_text(plan.read_text().replace("volumes =", "disposable ="))
    assert list_open_questions() == []


@pytest.mark.parametrize("value", ["${B:-open}", "${B:-}", "a-${B-b}"])
def test_a_default_that_the_private_file_overrides_is_a_question(value) -> None:
    values = {"A": value, "DEBUG": "${DEBUG:-0}", "C": "${C:-same}"}
    init_service({"environment": values}, {".env": "B=hunter2\nDEBUG=1\nC=same"})
    assert list_open_questions()
    assert "hunter2" not in read_plan_files()
    plan_questions.record_answers(Path(), "production", ["env.A"])
    assert (list_open_questions(), read_defaults()["env"]["DEBUG"]) == ([], "0")


def test_a_worker_may_have_its_own_secret_and_dotted_values() -> None:
    values = {"HOOK": "https://x/${TOKEN}", "MODEL": "auth.user"}
    init_service({}, {}, worker={"build": ".", "command": "work", "environment": values})
    assert read_questions(Path("habitat/questions.toml"))["variables"].needs == ["TOKEN"]


def test_a_public_address_that_defaults_to_localhost_is_asked_for() -> None:
    init_service({}, {"settings.py": 'os.getenv(\n"SERVER_NAME", "localhost:8000")'})
    assert read_questions(Path("habitat/questions.toml"))["variables"].needs == ["SERVER_NAME"]


def test_an_override_file_is_reported() -> None:
    init_service({}, {"compose.override.yml": "services: {web: {command: debug}}"})
    assert "compose.override.yml" in CliRunner().invoke(plan_init, ["--update"]).output


def test_mounted_code_settings_and_caches_are_not_data() -> None:
    fields = {"volumes": ["./src:/code/src", "./.env:/code/.env", ".m2:/root/.m2"]}
    files = {"Dockerfile": "FROM a\nCOPY index.html /b/", "src/a.py": ""}
    image = init_service(fields, files).image
    assert (image.volumes, image.data_files) == ((), ())
    assert sorted(list_open_questions()) == ["env_file.env", "mount.src"]


def test_a_variable_that_only_publishes_a_port_is_not_asked_for() -> None:
    nginx = {"image": "nginx", "ports": ["${OUTER}:80"]}
    init_service({"env_file": ".env"}, {".env.example": "OUTER=80"}, front=nginx)
    assert list_open_questions() == []


def test_an_example_in_a_directory_of_env_files_gives_no_values() -> None:
    subprocess.run(["git", "init", "-q"], check=True)
    Path("envs").mkdir()
    Path("envs/prod-sample").write_text("TITLE=laptop")
    subprocess.run(["git", "add", "envs"], check=True)
    init_service({"env_file": "envs/prod-sample"}, {})
    assert "laptop" not in read_plan_files()


def test_a_flask_script_gets_no_django_command() -> None:
    init_service({}, {"manage.py": "from flask.cli import FlaskGroup"}, db=POSTGRES)
    assert "migrations" in list_open_questions()
    assert "manage.py migrate" not in read_plan_files()


def test_the_advised_server_replaces_a_development_server() -> None:
    init_service({"command": "manage.py runserver 0.0.0.0:81"}, {"site/wsgi.py": ""})
    line = read_questions(Path("habitat/questions.toml"))["development"].advice.splitlines()[-1]
    assert line == "exec run-image gunicorn site.wsgi --bind 0.0.0.0:81"
    plan = Path("habitat/plan.toml")
    plan.write_text(plan.read_text().replace("exec run-image manage.py runserver 0.0.0.0:81", line))
    assert list_open_questions() == []


def test_a_build_argument_that_the_private_file_overrides_is_a_question() -> None:
    init_service({"build": {"args": ["API=${URL:-local}"]}}, {".env": "URL=hunter2"})
    assert list_open_questions() == ["args"]
    assert "hunter2" not in read_plan_files()


@pytest.mark.parametrize("middleware", ["", "whitenoise"])
def test_static_files_that_nothing_serves_are_a_question(middleware) -> None:
    code = f'STATIC_URL = "s/"\nSTATIC_ROOT = os.path.join(BASE, "files")\nA = "{middleware}"'
    files = {"Dockerfile": "FROM a\nWORKDIR /app\nRUN collectstatic", "manage.py": "import django"}
    init_service({}, files | {"settings.py": code})
    assert list_open_questions() == ([] if middleware else ["assets"])
    for question in read_questions(Path("habitat/questions.toml")).values():
        plan = Path("habitat/plan.toml")
        line = question.advice.splitlines()[-1]
        plan.write_text(plan.read_text().replace("[image]", f"[image]\n{line}"))
        assert read_plan(plan.read_text(), thing="").image.static == {"/s": "/app/files"}
    assert list_open_questions() == []


def test_a_dropped_development_environment_is_asked_for() -> None:
    init_service({"env_file": ".env"}, {".env": "ENVIRONMENT=local", "a.py": 'env("ENVIRONMENT")'})
    assert read_questions(Path("habitat/questions.toml"))["variables"].needs == ["ENVIRONMENT"]


def test_production_values_are_not_requested_in_an_example_file() -> None:
    init_service({"env_file": ".env.example"}, {".env.example": "A=1"})
    plan_questions.record_answers(Path(), "production", [".env.production"])
    assert list_open_questions() == []


def test_accepting_an_initial_script_repeats_its_command(capsys) -> None:
    init_service({}, {}, db=POSTGRES | {"volumes": ["./a.sql:/docker-entrypoint-initdb.d/a.sql"]})
    assert list_open_questions("all") == []
    assert "stead database shell" in capsys.readouterr().err


@pytest.mark.parametrize("line", ["DEBUG = True", "ALLOWED_HOSTS = []", "SECRET_KEY = 'hunter2'"])
def test_hard_coded_development_settings_are_a_question(line) -> None:
    init_service({}, {"site/settings.py": line})
    assert list_open_questions() == ["settings"]
    assert "hunter2" not in read_plan_files()


@pytest.mark.parametrize(("line", "expected"), [("N=2", ["web.command.default"]), ("N=1", [])])
def test_a_default_in_a_command_that_the_private_file_overrides_is_a_question(line, expected):
    init_service({"command": "serve -w ${N:-1}"}, {".env": line})
    assert list_open_questions() == expected


@pytest.mark.parametrize("file", [".env", ".env.staging"])
def test_the_advised_import_skips_example_credentials_and_development_settings(file, capsys):
    unfit = "ALLOWED_HOSTS=localhost [::1]\nDEBUG=True\nSECRET_KEY=changeme\n"
    example, text = (f"{unfit}ALGORITHM=HS256\nAPI_KEY={key}" for key in ("sample", "real"))
    init_service({"env_file": ".env"}, {".env.example": example, file: text})
    skipped = variable_input.skip_development_values(
        Path(), file, variable_input.read_env_file(file), "production"
    )
    expected = ["env.ALLOWED_HOSTS", "env.DEBUG", "env.SECRET_KEY"]
    assert skipped == (expected if file == ".env" else [])
    assert "SECRET_KEY" in capsys.readouterr().err


@pytest.mark.parametrize(("rest", "expected"), [("", []), (" && seed", ["service.prepare"])])
def test_a_service_that_only_changes_owners_is_harmless(rest, expected) -> None:
    init_service({}, {}, prepare={"image": "alpine", "command": f"sh -c 'chown -R 1:1 /a{rest}'"})
    assert list_open_questions() == expected


@pytest.mark.parametrize(
    "restriction",
    [
        {},
        {"labels": ["traefik.http.middlewares.a.basicauth.users=ann:x"]},
        {"labels": {"traefik.http.routers.a.middlewares": "gzip,authelia@docker"}},
        {"image": "acme/nginx-auth"},
        {"configs": ["site"]},
        {"ports": ["127.0.0.1:80:80"]},
    ],
)
def test_the_default_site_of_nginx_is_served_unless_it_may_be_restricted(restriction) -> None:
    nginx = {"image": "nginx", "volumes": ["s:/usr/share/nginx/html/s"], **restriction}
    fields = {"volumes": ["s:/static"], "environment": ["FILES=/static"]}
    image = init_service(fields, {"settings.py": 'STATIC_ROOT = env("FILES")'}, front=nginx).image
    expected = ({}, ["access"]) if restriction else ({"/s": "/static"}, [])
    assert (image.static, list_open_questions()) == expected


def test_uwsgi_gets_an_http_socket() -> None:
    nginx = {"image": "nginx", "volumes": ["./a.conf:/a.conf"]}
    port = init_service({}, {"a.conf": "uwsgi_pass web:80;"}, front=nginx).image.ports["port"]
    assert read_defaults()["env"]["UWSGI_HTTP_SOCKET"] == f":{port}" != ":80"


def test_a_host_list_that_the_code_extends_is_not_fixed() -> None:
    init_service({}, {"a/settings.py": "ALLOWED_HOSTS = []\nALLOWED_HOSTS.extend(hosts)"})
    assert list_open_questions() == []


def test_the_only_compose_file_is_found_in_any_directory() -> None:
    files = {"x/compose.yml": "services: {web: {build: ., init: true}}", "x/index.html": ""}
    assert init(files | {"x/Dockerfile": DOCKERFILE}).image.init


@pytest.mark.parametrize(
    ("mounts", "expected"), [([], "Dockerfile"), ([".:/a"], "prod.Dockerfile")]
)
def test_compose_applies_although_it_does_not_build_the_production_file(mounts, expected) -> None:
    fields = {"ports": ["80:80"], "restart": "always", "depends_on": ["db"], "volumes": mounts}
    image = init_service(fields, {"prod.Dockerfile": DOCKERFILE}, db=POSTGRES).image
    assert (image.dockerfile, image.hosts) == (expected, {"db": "postgresql"})
    assert "dockerfile" in list_open_questions()


def test_a_development_setting_that_the_code_requires_is_asked_for() -> None:
    init_service({"environment": ["A_DEBUG=true"]}, {"a.go": 'A bool `env:"A_DEBUG,required"`'})
    assert read_questions(Path("habitat/questions.toml"))["variables"].needs == ["A_DEBUG"]


def test_the_advised_host_name_reaches_an_external_server() -> None:
    init_service({"depends_on": ["mq"]}, {}, db=POSTGRES, mq={"image": "rabbitmq"})
    line = read_questions(Path("habitat/questions.toml"))["service.mq"].advice.splitlines()[-1]
    text = Path("habitat/plan.toml").read_text().replace("[image]", f"[image]\n{line}")
    plan = read_plan(text.replace("ADDRESS:PORT", "mq.test:5672"), thing="plan")
    assert list(plan.binds_optional) == ["postgresql"]
    with pytest.raises(PlanError):  # The relay would occupy the application's port.
        read_plan(text.replace("ADDRESS:PORT", "mq.test:80"), thing="plan")
    request = Mock(servers={}, outbound_ports=[])
    names, routes = plan_routes({"mq": plan.image.hosts["mq"]}, request, is_main=True)
    assert routes == {(names["mq"], 5672): ("mq.test", 5672)}


def test_a_signing_key_with_a_default_in_the_code_is_generated() -> None:
    init_service({}, {"a.py": 'os.environ.get("SECRET_KEY", "public")'})
    schema = json.loads(Path("habitat/config.schema.json").read_text())
    assert (schema["properties"]["env"]["required"], list_open_questions()) == (["SECRET_KEY"], [])


def test_a_volume_above_the_static_root_is_kept() -> None:
    nginx = {"image": "nginx", "volumes": ["s:/usr/share/nginx/html/s"]}
    fields = {"volumes": ["s:/data"], "environment": ["TOP=/data"]}
    files = {"settings.py": 'STATIC_ROOT = join(env("TOP"), "static")'}
    assert init_service(fields, files, front=nginx).image.volumes == ("/data",)


def test_uwsgi_in_another_service_changes_no_port() -> None:
    nginx = {"image": "nginx", "volumes": ["./a.conf:/a.conf"]}
    files = {"a.conf": "proxy_pass http://web:80; uwsgi_pass old:81;"}
    assert init_service({}, files, front=nginx).image.ports == {"port": 80}


def test_the_compose_file_of_a_demonstration_is_not_used() -> None:
    files = {"demo/compose.yml": "services: {web: {build: .., init: true}}"}
    assert not init(files | {"Dockerfile": DOCKERFILE}).image.init


def test_the_advised_import_recognizes_a_renamed_example_and_placeholders() -> None:
    init_service({"env_file": ".env"}, {".env.sample": "SECRET_KEY=abc\nA=1"})
    commit = "git init -q && git add -f . && git -c user.name=a -c user.email=a@b commit -qm a"
    subprocess.run(["sh", "-c", f"{commit} && mv .env.sample .env"], check=True)
    values = {
        "env.ALLOWED_HOSTS": ".example.com",
        "env.A_TOKEN": "CHANGE_ME",
        "env.SECRET_KEY": "abc",
    }
    assert variable_input.skip_development_values(Path(), ".env", values, "production") == list(
        values
    )


def test_the_advised_process_replaces_a_worker_with_its_own_image() -> None:
    init_service({}, {}, redis={"image": "redis"}, jobs={"image": "jobs", "depends_on": ["redis"]})
    advice = read_questions(Path("habitat/questions.toml"))["service.jobs"].advice
    with Path("habitat/plan.toml").open("a") as plan:
        plan.write(advice.partition("\n")[2])
    assert list_open_questions() == []


@pytest.mark.parametrize(
    ("setting", "image_line", "needs"),
    [
        ("DEBUG=1", "", ["DEBUG"]),
        ("NODE_ENV=development", "", ["NODE_ENV"]),
        ("NODE_ENV=development", "ENV NODE_ENV=development", ["NODE_ENV"]),
        ("NODE_ENV=development", "ENV NODE_ENV=production", []),
        ("DEBUG=0", "", []),
    ],
)
@pytest.mark.parametrize("is_worker", [False, True])
def test_every_dropped_development_switch_is_asked_for(setting, image_line, needs, is_worker):
    """The code's own default may be the development mode."""
    fields = {"environment": [setting]}
    worker = {"build": ".", "command": "work", **(fields if is_worker else {})}
    init_service({} if is_worker else fields, {"Dockerfile": DOCKERFILE + image_line}, jobs=worker)
    questions = read_questions(Path("habitat/questions.toml")).values()
    assert [need for question in questions for need in question.needs] == needs


def test_a_dropped_development_argument_is_a_question() -> None:
    assert init_service({"build": {"args": ["APP_ENV=dev"]}}, {}).image.args == {}
    assert list_open_questions() == ["args.APP_ENV"]


@pytest.mark.parametrize(
    ("lines", "option"), [("", ""), ("ARG U=app\nUSER $U:$U", "--chown=app:app ")]
)
def test_the_advised_copy_belongs_to_the_user_of_the_image(lines, option) -> None:
    files = {"Dockerfile": f"FROM a\nCOPY index.html /b/\n{lines}", "src/a.py": ""}
    init_service({"volumes": ["./src:/code/src"]}, files)
    advice = read_questions(Path("habitat/questions.toml"))["mount.src"].advice
    assert advice.splitlines()[-1] == f"COPY {option}src /code/src"


def test_a_command_for_another_dockerfile_is_not_used() -> None:
    compose = "services: {web: {build: ., command: sh -c a, healthcheck: {test: b}}}"
    files = {"Dockerfile": DOCKERFILE, "prod.Dockerfile": DOCKERFILE, "compose.yml": compose}
    service = init(files, "--image=prod.Dockerfile").service
    assert (service.run, service.health) == (None, None)


@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        ({}, ["env_file.env", "variables"]),
        ({"TITLE": "a", "DEBUG": "0"}, ["env_file.env"]),
        ({"TITLE": "a", "DEBUG": "0", "FEED": {"secret": "b"}}, []),
    ],
)
def test_a_new_plan_does_not_ask_for_what_the_hosts_have(stored, expected) -> None:
    init_service({"env_file": ".env"}, {".env": "TITLE=a\nFEED=b\nDEBUG=1"})
    keys = [f"env.{name}" for name in stored]
    omissions = []
    try:
        require_answers(
            Path(), "production", (), command="up", set_command="set", provided_keys=keys
        )
    except ConflictError as error:
        omissions = error.data["omissions"]
    assert omissions == expected
