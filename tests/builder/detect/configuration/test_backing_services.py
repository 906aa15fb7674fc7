"""Tests for detecting the databases and caches that an application needs.

Each case maps project files to the expected services and their connection variables.
"""

from __future__ import annotations

import pytest

from builder.detect.configuration.backing_services import detect_required_services
from builder.plan.plan_toml import read_plan
from hart.toml import loads
from tests.support.builder.sample_applications import FASTAPI, generate_plan_for, make_application
from tests.support.builder.sample_projects import COMPOSE, FILES, PACKAGE

pytestmark = pytest.mark.usefixtures("compose_program")

CASES = {
    "Compose file with arbitrary variable names": (
        {"compose.yaml": COMPOSE},
        {
            "postgresql": {
                "DATABASE_URL": "postgresql+asyncpg://{account}:{password}@{host}:{port}/{database}?ssl=0"
            },
            "redis": {"CACHE": "{host}", "CACHE_ADDR": "{host}:{port}"},
        },
    ),
    ".env.example with separate host and port": (
        {".env.example": "REDIS_HOST=localhost\nREDIS_PORT=6379\nREDIS_PASSWORD=\nREDIS_DB=0\n"},
        {"redis": {"REDIS_HOST": "{host}", "REDIS_PORT": "{port}", "REDIS_PASSWORD": "{password}"}},
    ),
    "second database in .env.example": (
        {".env.example": "WAREHOUSE=postgres://wh.example/w\nDB=postgres://localhost/shop\n"},
        {"postgresql": {"DB": "postgres://{account}:{password}@{host}:{port}/{database}"}},
    ),
    "URL in .env.example": (
        {".env.example": "DB=postgres://localhost/shop\n", "package.json": PACKAGE % "knex"},
        {"postgresql": {"DB": "postgres://{account}:{password}@{host}:{port}/{database}"}},
    ),
    "client library and a variable in the code": (
        {
            "package.json": PACKAGE % "pg",
            "db.js": "new Pool({ connectionString: process.env.DATABASE_URL })",
        },
        {
            "postgresql": {
                "DATABASE_URL": "postgresql://{account}:{password}@{host}:{port}/{database}"
            }
        },
    ),
    "libpq keyword/value connection string": (
        {
            "package.json": PACKAGE % "pg",
            ".env.example": (
                'DB_DSN="host=localhost user=me password=x dbname=a port=5432 sslmode=disable"\n'
            ),
        },
        {
            "postgresql": {
                "DB_DSN": (
                    "host={host} user={account} password={password} dbname={database} port={port} "
                    "sslmode=disable"
                )
            }
        },
    ),
    "MySQL is replaced by MariaDB": (
        {
            "compose.yaml": COMPOSE.partition("cache:\n")[0]
            .replace("postgresql+", "mysql+")
            .replace("postgres:16-alpine", "mysql")
        },
        {
            "mariadb": {
                "DATABASE_URL": "mysql+asyncpg://{account}:{password}@{host}:{port}/{database}?ssl=0"
            }
        },
    ),
    "driver name overrides unused SQLite": (
        {
            "db.js": "sqlite or",
            ".env.example": (
                "DB_CONNECTION=mysql\nDB_HOST=127.0.0.1\nDB_PORT=3306\nDB_DATABASE=shop\n"
                "DB_USERNAME=root\nDB_PASSWORD=\n"
            ),
        },
        {
            "mariadb": {
                "DB_HOST": "{host}",
                "DB_PORT": "{port}",
                "DB_DATABASE": "{database}",
                "DB_USERNAME": "{account}",
                "DB_PASSWORD": "{password}",
                "DB_CONNECTION": "mysql",
            }
        },
    ),
    "one of two databases": (
        {
            "package.json": (PACKAGE % "pg").replace('"pg"', '"mysql2": "1", "pg"'),
            "db.js": "connect(process.env.DATABASE_URL)",
        },
        {
            "postgresql": {
                "DATABASE_URL": "postgresql://{account}:{password}@{host}:{port}/{database}"
            }
        },
    ),
    "optional database with SQLite fallback": (
        {
            "package.json": PACKAGE % "pg",
            "db.js": "connect(process.env.DATABASE_URL || 'sqlite:shop.db')",
        },
        {},
    ),
    "a service that is switched off": (
        {".env.example": "REDIS_ENABLED=false\nREDIS_HOST=127.0.0.1\n"},
        {},
    ),
    "hard-coded address": ({"db.js": "new Redis('cache')"}, {}),
}


@pytest.mark.parametrize("name", CASES)
def test_required_services_are_detected(name: str) -> None:
    files, expected = CASES[name]
    assert {
        requirement.service.name: dict(requirement.variables)
        for requirement in detect_required_services(make_application(FILES | files), (".js",))
    } == expected


def test_refused_connection_identifies_an_otherwise_undetected_service() -> None:
    files = FILES | {
        "package.json": PACKAGE % "own-client",
        "db.js": "connect(process.env.REDIS_URL)",
    }
    assert detect_required_services(make_application(files), (".js",)) == ()
    (requirement,) = detect_required_services(
        make_application(files), (".js",), unreachable_bind="redis"
    )
    assert (requirement.service.name, requirement.variables) == (
        "redis",
        {"REDIS_URL": "redis://:{password}@{host}:{port}"},
    )


def test_unsupported_service_is_reported_with_its_variables() -> None:
    compose = (
        "services:\n  web:\n    build: .\n    environment:\n      STORE: mongodb://db/shop\n  db:\n"
        "    image: mongo:7\n"
    )
    questions = generate_plan_for(FILES | {"compose.yaml": compose}).questions
    assert questions["service.db"].needs == ["STORE"]
    findings = generate_plan_for(FILES | {".env.example": "STORE=mongodb://db/shop"}).findings
    assert any("MongoDB" in finding.what and "STORE" in finding.what for finding in findings)


def test_pydantic_settings_fields_are_detected_as_variables() -> None:
    """A field without a default is required, unless a bind (a service dependency) sets it."""
    settings = (
        "class Settings(BaseSettings):\n    SECRET_KEY: str\n    DATABASE_URL: PostgresDsn\n"
        "    TITLE: str = 'Shop'\n"
    )
    generated = generate_plan_for(
        {"requirements.txt": "fastapi\nuvicorn\npsycopg\n", "main.py": f"{FASTAPI}\n{settings}"}
    )
    assert (
        '# DATABASE_URL = ""  # main.py:6\n# SECRET_KEY = ""  # required by main.py:5\n'
        in generated.files["default.toml"]
    )
    assert 'DATABASE_URL = "postgresql.url"' in generated.files["plan.toml"]


@pytest.mark.parametrize(
    ("call", "variable"),
    [
        ('dj_database_url.config(env="DATABASE_URL")', "DATABASE_URL"),
        ('dj_database_url.config(\n    default=find(),\n    env="SHOP_DB_URL",\n)', "SHOP_DB_URL"),
        ('dj_database_url.config("SHOP_DB_URL")', "SHOP_DB_URL"),
        ("dj_database_url.config()", "DATABASE_URL"),
        ("dj_database_url.config(conn_max_age=600)", "DATABASE_URL"),
        ("env.db()", "DATABASE_URL"),
        ('env.db_url(var="SHOP_DB_URL")', "SHOP_DB_URL"),
        ('parse(os.getenv(key="DATABASE_URL"))', "DATABASE_URL"),
        ('dj_database_url.config(default="sqlite:///db.sqlite3")', None),
    ],
)
def test_a_variable_is_detected_as_a_keyword_argument_or_a_librarys_default(
    call: str, variable: str | None
) -> None:
    files = {
        "requirements.txt": "django\ngunicorn\npsycopg[binary]\ndj-database-url\n",
        "manage.py": 'os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")\n',
        "shop/wsgi.py": "application = get_wsgi_application()\n",
        "shop/settings.py": f'DATABASES = {{"default": {call}}}\n',
    }
    plan = loads(generate_plan_for(files).files["plan.toml"], thing="plan.toml")
    assert plan.get("connections", {}) == ({variable: "postgresql.url"} if variable else {})


def test_variables_read_through_custom_helpers_are_detected() -> None:
    """Many projects read secrets through a helper. A variable that is only set is ignored."""
    code = 'KEY = env_secret("SECRET_KEY", "---")\nos.environ.setdefault("MODE", "fast")\n'
    generated = generate_plan_for(
        {"requirements.txt": "fastapi\nuvicorn\n", "main.py": f"{FASTAPI}\n{code}"}
    )
    assert '# SECRET_KEY = ""  # main.py:4\n' in generated.files["default.toml"]
    assert "MODE" not in generated.files["default.toml"]


def test_plan_declares_optional_binds_for_required_services() -> None:
    """A bind's variables are set only while it is bound, and the operator's values override
    them.
    """
    generated = generate_plan_for(FILES | {"compose.yaml": COMPOSE})
    plan = read_plan(generated.files["plan.toml"], thing="plan.toml")
    assert dict(plan.binds_optional) == {"postgresql": ("port",), "redis": ("port",)}
    url = "postgresql+asyncpg://{user}:{password}@{host}:{port}/{database}?ssl=0"
    assert plan.service.connections["DATABASE_URL"] == url.replace("{", "{postgresql.")
    default = loads(generated.files["default.toml"], thing="default.toml")
    assert (default["postgresql"], default["redis"]) == (
        {"account": "app", "password": "", "server_version": 16},
        {"password": ""},
    )
    assert any(
        "needs Redis: the redis bind sets CACHE, CACHE_ADDR (compose.yaml" in str(finding)
        for finding in generated.findings
    )
