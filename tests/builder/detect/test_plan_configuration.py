"""Tests for the environment variables and the port of a generated plan.

A plan (plan.toml) says how to build and run an application, and `stead plan init` generates one
from the source code. Findings are the notes that this command prints. A trial run starts the
application in a sandbox during its first build, to verify what detection guessed.

The generated default.toml holds the default settings, which templates read as `cfg`, and
config.schema.json restricts their values.
"""

from __future__ import annotations

import pytest

from builder.detect.application import Port, TrialResult
from hart.toml import loads
from tests.support.builder.sample_applications import (
    C_MAIN,
    EXPRESS,
    FASTAPI,
    FLASK,
    RUST_MAIN,
    generate_plan_for,
    read_defaults,
    summarize_plan,
)

# --- Environment variables


def test_names_in_env_example_become_empty_settings() -> None:
    """Secrets are marked in the schema, and PORT becomes the port setting."""
    files = {
        "package.json": '{"scripts": {"start": "node a.js"}}',
        "a.js": EXPRESS,
        ".env.example": 'PORT=3000\nAPI_KEY=\nTITLE="My shop" # shown\n',
    }
    generated = generate_plan_for(files)
    assert read_defaults(generated) == {"port": 3000, "api_key": "", "title": ""}
    assert '"secret": true' in generated.files["config.schema.json"]
    assert (
        "{{#if cfg.api_key}}export API_KEY={{sh cfg.api_key}}{{/if}}"
        in generated.files["plan.toml"]
    )


def test_variables_that_differ_in_letter_case_are_two_keys() -> None:
    files = {
        "package.json": '{"scripts": {"start": "node a.js"}}',
        "a.js": EXPRESS,
        ".env.example": "SITE=a\nsite=b\nport=c\n?\n",
    }
    generated = generate_plan_for(files)
    assert read_defaults(generated) == {
        "port": 3000,
        "site": "",
        "variable_site": "",
        "variable_port": "",
    }
    # Line 4 is the question mark.
    assert "lines that are not variable assignments: 4" in str(generated.findings)


def test_variables_that_the_code_reads_can_be_set() -> None:
    """Any variable can be set through the `env` table, and required ones are reported."""
    code = (
        'KEY = os.environ["API_KEY"]\nTITLE = os.getenv("TITLE", "Shop")\n'
        'os.environ["SELF_MADE"] = "1"\n'
    )
    generated = generate_plan_for({"requirements.txt": "flask\n", "app.py": FLASK + code})
    assert loads(generated.files["default.toml"], thing="")["env"] == {}
    assert '# API_KEY = ""  # required by app.py:4' in generated.files["default.toml"]
    assert '# TITLE = ""  # app.py:5' in generated.files["default.toml"]
    assert "SELF_MADE" not in generated.files["default.toml"]
    assert "requires API_KEY (not set)" in str(generated.findings)
    assert "[connections]" in generated.files["plan.toml"]


def test_variables_that_clap_reads_are_listed() -> None:
    """Variables that a Rust program sets for a child process are not listed."""
    code = (
        'Arg::new("all").env("SHOP_ALLOW_ALL"); Command::new("ls").env("SHOP_COLOR", "1"); '
        '#[arg(env = "SHOP_TITLE")]'
    )
    generated = generate_plan_for(
        {
            "Cargo.toml": '[package]\nname = "shop"\n',
            "src/main.rs": f'{RUST_MAIN}("0.0.0.0:3001"); {code}',
        }
    )
    assert [
        name
        for name in ("SHOP_ALLOW_ALL", "SHOP_COLOR", "SHOP_TITLE")
        if name in generated.files["default.toml"]
    ] == [
        "SHOP_ALLOW_ALL",
        "SHOP_TITLE",
    ]


def test_dockerfile_env_variables_are_copied_to_the_plan() -> None:
    """Variables that only apply inside the image are omitted."""
    dockerfile = (
        "FROM python:3.12\nENV FLASK_APP=shop.web\nENV PYTHONPATH=/srv\nENV PORT 80\n"
        'CMD ["flask", "run", "--host=0.0.0.0"]\n'
    )
    files = {"requirements.txt": "flask\n", "shop/web.py": FLASK, "Dockerfile": dockerfile}
    assert summarize_plan(files) == ("exec flask run --host=0.0.0.0 --port PORT", 5000, "")
    environment = loads(generate_plan_for(files).files["plan.toml"], thing="")["environment"]["set"]
    assert environment == {
        "FLASK_APP": "shop.web",
        "PYTHONPATH": "$prefix/app",
        "PYTHONUNBUFFERED": "1",
    }


def test_dockerfile_env_instruction_can_set_several_variables() -> None:
    """The instruction may span several lines and contain comments."""
    dockerfile = (
        "FROM python:3.12\nENV MODE=prod \\\n    # for all\n    LISTEN='0.0.0.0' \\\n"
        "    SALT='' STORE=/data/a.db\nENV GREETING Good day\n"
    )
    files = {
        "requirements.txt": "flask\n",
        "shop/web.py": FLASK,
        "Dockerfile": f'{dockerfile}CMD ["flask", "--app", "shop.web", "run"]\n',
    }
    environment = loads(generate_plan_for(files).files["plan.toml"], thing="")["environment"]["set"]
    assert {
        name: environment.get(name) for name in ("MODE", "LISTEN", "SALT", "STORE", "GREETING")
    } == {
        "MODE": "prod",
        "LISTEN": "0.0.0.0",
        "SALT": None,
        "STORE": None,
        "GREETING": "Good day",
    }


# --- Ports


@pytest.mark.parametrize(
    ("example", "code", "port"),
    [
        (".env.example", EXPRESS, 3000),
        (".example.env", "app.listen(settings.PORT)", 8080),
        ("env.dist", "app.listen(settings.PORT)", 8080),
        (".env.sample", "app.listen(settings.PORT)", 8080),
        (".env.schema", EXPRESS, 3000),  # rules, not values
        (".env.example", "app.listen(4000)", 4000),
    ],
)
def test_env_example_names_the_port_variable_but_not_its_number(
    example: str, code: str, port: int
) -> None:
    generated = generate_plan_for(
        {
            "package.json": '{"scripts": {"start": "node a.js"}}',
            "a.js": code,
            example: "PORT = 5000\n",
        }
    )
    assert read_defaults(generated) == {"port": port}


def test_hard_coded_port_cannot_be_configured() -> None:
    generated = generate_plan_for(
        {"Makefile": "d: main.c\n", "main.c": C_MAIN + "address.sin_port = htons(8899);"}
    )
    assert '"const": 8899' in generated.files["config.schema.json"]


def test_a_port_below_1024_is_moved() -> None:
    """Only root may listen on a privileged port."""
    files = {
        "requirements.txt": "fastapi\nuvicorn\n",
        "main.py": FASTAPI,
        "Dockerfile": "CMD uvicorn main:app --host 0.0.0.0 --port 80\n",
    }
    assert summarize_plan(files) == ("exec uvicorn main:app --host 0.0.0.0 --port PORT", 8080, "")
    assert (
        "listens on port 8080 instead of 80, because ports below 1024 require root (Dockerfile"
        in "\n".join(map(str, generate_plan_for(files).findings))
    )


def test_a_privileged_port_from_the_trial_is_moved() -> None:
    trial = TrialResult(listens=True, port=Port(number=80, variable="SHOP_PORT"))
    assert read_defaults(generate_plan_for({"package.json": "{}", "app.js": EXPRESS}, trial)) == {
        "port": 8080
    }
