"""The services that applications need, and the variables by which they find them."""

from __future__ import annotations

import pytest

from builder.detect.configuration.backing_services import detect_required_services
from builder.plan.plan_toml import read_plan
from hart.toml import loads
from tests.support.builder.sample_applications import FASTAPI, application, plan_of
from tests.support.builder.sample_projects import COMPOSE, FILES, PACKAGE

CASES = {
    "a Compose file, which tells the meaning of any variable": (
        {"compose.yaml": COMPOSE},
        {
            "postgresql": {
                "DATABASE_URL": "postgresql+asyncpg://{account}:{password}@{host}:{port}/{account}?ssl=0"
            },
            "redis": {"CACHE": "{host}", "CACHE_ADDR": "{host}:{port}"},
        },
    ),
    "an example of the environment, with parts of the address": (
        {".env.example": "REDIS_HOST=localhost\nREDIS_PORT=6379\nREDIS_PASSWORD=\nREDIS_DB=0\n"},
        {"redis": {"REDIS_HOST": "{host}", "REDIS_PORT": "{port}", "REDIS_PASSWORD": "{password}"}},
    ),
    "an address in the example": (
        {".env.example": "DB=postgres://localhost/shop\n", "package.json": PACKAGE % "knex"},
        {"postgresql": {"DB": "postgres://{account}:{password}@{host}:{port}/{account}"}},
    ),
    "a library and a variable of the code": (
        {
            "package.json": PACKAGE % "pg",
            "db.js": "new Pool({ connectionString: process.env.DATABASE_URL })",
        },
        {
            "postgresql": {
                "DATABASE_URL": "postgresql://{account}:{password}@{host}:{port}/{account}"
            }
        },
    ),
    "words of libpq": (
        {
            "package.json": PACKAGE % "pg",
            ".env.example": (
                'DB_DSN="host=localhost user=me password=x dbname=a port=5432 sslmode=disable"\n'
            ),
        },
        {
            "postgresql": {
                "DB_DSN": (
                    "host={host} user={account} password={password} dbname={account} port={port} "
                    "sslmode=disable"
                )
            }
        },
    ),
    "MySQL, for which MariaDB stands": (
        {
            "compose.yaml": COMPOSE.partition("cache:\n")[0]
            .replace("postgresql+", "mysql+")
            .replace("postgres:16-alpine", "mysql")
        },
        {
            "mariadb": {
                "DATABASE_URL": "mysql+asyncpg://{account}:{password}@{host}:{port}/{account}?ssl=0"
            }
        },
    ),
    "the name of a driver, beside an SQLite that is not used": (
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
                "DB_DATABASE": "{account}",
                "DB_USERNAME": "{account}",
                "DB_PASSWORD": "{password}",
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
                "DATABASE_URL": "postgresql://{account}:{password}@{host}:{port}/{account}"
            }
        },
    ),
    "a database only in the place of SQLite": (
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
    "a library whose address the code fixes": ({"db.js": "new Redis('cache')"}, {}),
}


@pytest.mark.parametrize("name", CASES)
def test_needed_services(name: str) -> None:
    files, wanted = CASES[name]
    assert {
        need.service.name: dict(need.variables)
        for need in detect_required_services(application(FILES | files), (".js",))
    } == wanted


def test_a_refused_connection_names_the_service() -> None:
    """When nothing else does."""
    files = FILES | {
        "package.json": PACKAGE % "own-client",
        "db.js": "connect(process.env.REDIS_URL)",
    }
    assert detect_required_services(application(files), (".js",)) == ()
    (need,) = detect_required_services(application(files), (".js",), "redis")
    assert (need.service.name, need.variables) == (
        "redis",
        {"REDIS_URL": "redis://:{password}@{host}:{port}"},
    )


def test_a_service_of_which_there_is_no_plan_is_named() -> None:
    """With the variables that its address belongs in."""
    compose = (
        "services:\n  web:\n    build: .\n    environment:\n      STORE: mongodb://db/shop\n  db:\n"
        "    image: mongo:7\n"
    )
    told = "\n".join(map(str, plan_of(FILES | {"compose.yaml": compose}).findings))
    assert (
        "needs MongoDB, which Stead has no package for: install it separately, and set STORE to "
        "its address" in told
    )


def test_fields_of_pydantic_are_variables() -> None:
    """Those without a default are needed, but for what a bind sets."""
    settings = (
        "class Settings(BaseSettings):\n    SECRET_KEY: str\n    DATABASE_URL: PostgresDsn\n"
        "    TITLE: str = 'Shop'\n"
    )
    written = plan_of(
        {"requirements.txt": "fastapi\nuvicorn\npsycopg\n", "main.py": f"{FASTAPI}\n{settings}"}
    )
    assert (
        '# DATABASE_URL = ""  # main.py:6\n# SECRET_KEY = ""  # required by main.py:5\n'
        in written.files["default.toml"]
    )
    assert "export DATABASE_URL=postgresql://" in written.files["plan.toml"]


def test_variables_are_found_in_calls_of_own_functions() -> None:
    """Many settings have one for secrets. To set a variable is not to read it."""
    code = 'KEY = env_secret("SECRET_KEY", "---")\nos.environ.setdefault("MODE", "fast")\n'
    written = plan_of({"requirements.txt": "fastapi\nuvicorn\n", "main.py": f"{FASTAPI}\n{code}"})
    assert '# SECRET_KEY = ""  # main.py:4\n' in written.files["default.toml"]
    assert "MODE" not in written.files["default.toml"]


def test_the_plan_binds_them() -> None:
    """Their variables count while they are bound, and the operator's own always."""
    written = plan_of(FILES | {"compose.yaml": COMPOSE})
    plan = read_plan(written.files["plan.toml"], thing="plan.toml")
    assert dict(plan.binds_optional) == {"postgresql": ("port",), "redis": ("port",)}
    run = loads(written.files["plan.toml"], thing="plan.toml")["service"]["run"]
    login = "{{sh cfg.postgresql.account}}:{{sh cfg.postgresql.password}}"
    url = f"postgresql+asyncpg://{login}@$postgresql:{{{{sh bind.postgresql.first.cfg.port}}}}"
    assert f"export DATABASE_URL={url}/{{{{sh cfg.postgresql.account}}}}'?ssl=0'\n" in run
    assert run.index("{{#if bind.redis}}") < run.index("{{#each cfg.env}}")
    default = loads(written.files["default.toml"], thing="default.toml")
    assert (default["postgresql"], default["redis"]) == (
        {"account": "app", "password": "", "server_version": 16},
        {"password": ""},
    )
    assert any(
        "needs Redis: the redis bind sets CACHE, CACHE_ADDR (compose.yaml" in str(finding)
        for finding in written.findings
    )
