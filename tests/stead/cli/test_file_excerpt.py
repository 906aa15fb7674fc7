"""An error about a fleet file shows its line, but never a value of a configuration."""

from pathlib import Path

import pytest

from hart import toml_hints
from stead.apply.options import ApplyOptions
from stead.apply.plan_inputs import plan_new_ring
from stead.cli.file_excerpt import quote_mistake
from stead.files.fleet_file import parse_fleet_file, read_document
from steadlib.errors import SteadError

OPTIONS = ApplyOptions(
    root=None, dry_run=True, yes=False, can_prompt=False, as_json=False, wait_s=0
)
FILE = """\
fleet.name = "shop"
hosts.web1 = ["web"]

[service.api]
plan = "./api"
roles = ["web"]
"""


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "api").mkdir()


def catch_error(text, file="fleet.toml", environment="production"):
    Path(file).write_text(text)
    with pytest.raises(SteadError) as caught:
        plan_new_ring(parse_fleet_file(read_document(file), file, environment), OPTIONS)
    return caught.value


@pytest.mark.parametrize(
    "line",
    [
        'bnids = ["db:db.default"]',
        'binds = ["db:postgres.default"]',
        'domains = "example.org"',
        'domains = ["https://example.org/"]',
        'update.min_healthy_time = "3 parsecs"',
        '[config."apj.default"]',
        "[services.worker]",
    ],
)
def test_the_line_of_an_invalid_setting_is_shown(line):
    assert quote_mistake(catch_error(f"{FILE}{line}\n", "shop.toml")).split(" | ") == ["   7", line]


def test_no_line_is_shown_for_a_name_that_several_tables_have():
    assert quote_mistake(catch_error(f"{FILE}[config.api]\nport = 1\n")) == ""


def test_an_environment_has_its_own_lines():
    text = f'{FILE}[environments.qa]\nhosts.qa1 = ["web"]\nservice.api.roles = "web"\n'
    assert quote_mistake(catch_error(text, environment="qa")).split()[0] == "9"


def test_each_common_syntax_error_gets_its_own_hint():
    lines = [
        "<<<<<<< HEAD",
        'deploy@web2.example.org = ["web"]',
        "channel: stable",
        "isolate = yes",
        r'data-from = "C:\Users\ann"',
        "channel = stable",
        'roles = ["db"]',
    ]
    errors = [catch_error(f"{FILE}{line}\n") for line in lines]
    hints = [hint for _, hint in toml_hints.HINTS]
    assert [error.next for error in errors] == [*hints, toml_hints.REPEATED_HINT]
    assert quote_mistake(errors[-1]).endswith(lines[-1])


@pytest.mark.parametrize(
    "addition",
    [
        '[config."api.default"]\npassword = hunter2',
        '[config."api.default"]\nkeys = [\n  hunter2\n]',
        '[config."api.default"]\nkeys = [\n  hunter2=\n]',
        '[environments.qa]\nconfig."api.default".password = hunter2',
        '[environments.qa]\nconfig."api.default".keys = [\n["a"],\n hunter2=]',
    ],
)
def test_a_value_of_a_configuration_is_not_shown(addition):
    assert "hunter2" not in quote_mistake(catch_error(f"{FILE}{addition}\n"))


@pytest.mark.parametrize(
    "addition",
    [
        "env.STRIPE_KEY = hunter2",
        "[service.api.env]\nSTRIPE_KEY = hunter2",
        "[secret.stripe]\nvalue = hunter2",
        "depot = https://ann:hunter2@depot.example.org",
        "notify = https://chat.example.org/hunter2",
    ],
)
def test_only_the_key_of_a_variable_or_a_credential_is_shown(addition):
    key = addition.splitlines()[-1].partition(" ")[0]
    assert quote_mistake(catch_error(f"{FILE}{addition}\n")).endswith(f"| {key} = …")


@pytest.mark.parametrize("table", ["", "[hosts]", "[fleet]", "[service.mail]"])
def test_no_line_of_another_kind_of_file_is_shown(table):
    assert quote_mistake(catch_error(f"{table}\nlogin = hunter2\n", "settings.toml")) == ""


def test_a_first_dry_run_notices_a_missing_plan():
    assert catch_error(FILE.replace("./api", "./apj")).error_code == "not_found"
