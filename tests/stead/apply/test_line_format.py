"""The plan of `stead apply` has no internal references, and points out likely typing mistakes."""

import json
import re
from pathlib import Path

import pytest

from stead.apply.line_format import describe_changes
from stead.plan.lines import PlanLine
from steadlib.errors import FormatError
from supervisor.model.messages.config_view import KeyChange
from tests.support.sim.fleet import fleet_files
from tests.support.sim.fleet.fleet_files import apply, plan

fleet = fleet_files.fleet
EXAMPLE = Path(__file__).parents[3] / "examples/three-tier/fleet.toml"
BINDS = "database=port\nbackend=port\n"
REFERENCE = "ring:web.default/password"
FILE = """
[hosts]
h1 = ["web"]
h2 = ["spare"]
[role.spare]
[service.web]
ident = "t/web"
roles = ["web"]
[secret.login]
keys = ["web.default:password"]
generate = true
[config."web.default"]
port = 8081
"""


@pytest.mark.parametrize(
    ("changes", "lines"),
    [
        ([("port", None, 80)], ["port = 80"]),
        ([("port", 80, 81)], ["port: 80 → 81"]),
        ([("port", 80, None)], ["port: 80 → (none)"]),
        ([("key.secret", None, REFERENCE)], ["key = (secret)"]),
        ([("key.secret", REFERENCE, None)], ["key: (secret) → (none)"]),
        ([("key", "a", None), ("key.secret", None, REFERENCE)], ['key: "a" → (secret)']),
        ([("key.secret", None, "env:KEY")], ['key.secret = "env:KEY"']),  # The user wrote this.
        ([("limits", None, {"memory": 2.0**28})], ["limits.memory = 256MiB"]),
        (
            [("limits", {"cpu": 1.0, "pids": 9.0}, {"cpu": 1.5, "pids": 9.0})],
            ["limits.cpu: 1 → 1.5"],
        ),
    ],
)
def test_each_changed_key_has_one_line(changes, lines):
    step = PlanLine(
        "configure", "web.default", "", changes=tuple(KeyChange(*row) for row in changes)
    )
    assert list(describe_changes(step)) == lines


@pytest.mark.simulation
def test_only_the_json_has_references_and_the_ids_that_need_no_verification(fleet):
    reader, spare = (host.internals.sys.member_id for host in fleet.hosts)
    steps = plan(fleet, FILE)
    assert spare in steps["add host h2"]["because"]
    assert REFERENCE in json.dumps(steps["configure web.default"])

    result = apply(fleet, FILE, "--yes")

    assert re.findall("[0-9a-f]{32}", result.stdout) == [reader]
    assert "ring:" not in result.stdout
    assert "(none)" not in result.stdout
    assert max(map(len, result.stdout.splitlines())) <= 80
    assert (result.stdout + result.stderr).count("store secret login") == 1


@pytest.mark.simulation
def test_the_first_plan_of_the_three_tier_example_fits_on_one_screen(fleet):
    """The simulator has no SSH and builds nothing, so it gets member IDs and stand-in packages."""
    text = EXAMPLE.read_text().partition("[environments")[0].replace('"shop"', '"fleet"')
    text = re.sub(r'plan = "(?:\./)?(\w+)"', r'ident = "t/\1"', text)
    text = re.sub("publish = .*", "", text)
    fleet_files.add_host(fleet)
    for number, name in enumerate(("postgresql", "api", "nginx")):
        files = {"default.toml": f"port = {8080 + number}", "BINDS_OPTIONAL": BINDS}
        fleet.publish(f"t/{name}/1", files)
        member_id = fleet.hosts[number].internals.sys.member_id
        text = text.replace(f"deploy@app{number + 1}.example.org", member_id)

    lines = apply(fleet, text, "--dry-run", code=12).stdout.splitlines()

    # This leaves room for the heading, the prompt, warnings, and the depot, key and tunnel of SSH.
    assert len(lines) <= 14
    assert max(map(len, lines)) <= 100


@pytest.mark.simulation
def test_a_mistyped_member_or_key_gets_a_suggestion(fleet):
    def list_suggestions(text):
        notes = json.loads(apply(fleet, text, "--dry-run", "--json", code=12).stdout)["notes"]
        return re.findall(r"did you mean (\S+)\?", " ".join(notes))

    assert list_suggestions(FILE + "unrelated = 1") == []
    for typo in ("H2", '"h2.example.org"', '"10.0.0.2"'):
        assert list_suggestions(FILE.replace("h2 =", f"{typo} =")) == ["h2"]
    assert list_suggestions(FILE.replace("h2 =", "mail =")) == []
    for old, typo, intended in (
        ("port =", "prot =", "port"),
        (":password", ":pasword", "password"),
    ):
        refusal = apply(fleet, FILE.replace(old, typo), "--dry-run", code=3).stderr
        assert f"did you mean {intended}?" in refusal


@pytest.mark.simulation
@pytest.mark.parametrize(("name", "code"), [("fleet.toml", FormatError.exit_code), ("h.toml", 0)])
def test_only_a_host_file_may_be_empty(fleet, tmp_path, name, code):
    (tmp_path / name).write_text("# nothing yet\n")
    assert fleet.hosts[0].stead("apply", str(tmp_path / name)).returncode == code
