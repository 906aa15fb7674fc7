"""The [connections] table reaches every script of a plan."""

import subprocess
from urllib.parse import quote

import pytest

from builder.plan.connection_script import connect_probes, render_preamble, render_probe_scripts
from builder.plan.plan_toml import read_plan
from builder.plan.render import build_example_context
from hart.template.absent_bind import AbsentBind
from hart.template.engine import compile_template
from hart.template.habitat import translate
from steadlib.errors import PlanError

HEAD = '[package]\nname = "shop"\nversion = "1"\n'
PLAN = """
[service]
run = "server"
setup = "export MODE=setup"
[connections]
HOST = "postgresql.host"
PASSWORD = "postgresql.password"
URL = "postgresql.url"
TEXT = "{{a}} $HOME '{env.KEY}"
[process.worker]
run = "worker"
connections = { HOST = "{redis.url}/1" }
"""
PASSWORD = "a@b:/ %41#?'\"$(x)*\\é"


def export(cfg: dict, process: str = "", shell: str = "sh", **binds) -> dict[str, str]:
    plan = read_plan(HEAD + PLAN, thing="plan.toml")
    text, obstacles = translate(render_preamble(plan, process), name="run")
    assert not obstacles
    context = build_example_context(plan) | {"cfg": cfg}
    context["bind"] |= binds
    script = compile_template(text, name="run", strict=True, hook=True).render(context)
    output = subprocess.check_output([shell, "-euc", script + "env"], text=True, env={})
    return dict(line.split("=", 1) for line in output.splitlines())


@pytest.mark.parametrize("shell", ["sh", "bash"])
def test_password_is_encoded_only_in_urls(shell: str) -> None:
    login = {"account": "ann", "database": "orders", "password": PASSWORD}
    values = export({"postgresql": login}, shell=shell)
    assert values["PASSWORD"] == PASSWORD
    assert values["URL"] == f"postgresql://ann:{quote(PASSWORD, safe='')}@127.0.0.1:port/orders"
    assert "TEXT" not in values


def test_variables_override_the_setup_but_not_a_bound_connection() -> None:
    cfg = {"env": {"HOST": "db", "MODE": "set", "KEY": "k"}}
    expected = {"HOST": "127.0.0.1", "MODE": "set", "TEXT": "{{a}} $HOME 'k"}
    assert export(cfg).items() >= expected.items()
    assert export(cfg, postgresql=AbsentBind())["HOST"] == "db"


@pytest.mark.parametrize(("has_leader", "expected"), [(True, "10.0.0.2"), (False, "10.0.0.1")])
def test_a_connection_goes_to_the_leader_if_the_group_has_one(has_leader, expected) -> None:
    first, leader = ({"sys": {"ip": f"10.0.0.{n}"}, "cfg": {"port": 5432}} for n in (1, 2))
    bind = {"first": first, "leader": leader if has_leader else None}
    assert export({}, postgresql=bind)["HOST"] == expected


def test_a_connection_goes_to_the_relay_if_the_supervisor_provides_one() -> None:
    leader = {"sys": {"ip": "10.0.0.2"}, "cfg": {"port": 5432}}
    bind = {"first": leader, "leader": leader, "relay_port": 40000}
    assert export({}, postgresql=bind)["URL"] == "postgresql://app:@127.0.0.1:40000/app"


def test_process_has_its_own_connections() -> None:
    cfg = {"redis": {"password": "generated", "literal_password": ""}}
    assert export(cfg, "worker")["HOST"] == "redis://:@127.0.0.1:port/1"


@pytest.mark.parametrize(
    "line",
    [
        'A = "postgresql.hots"',
        'A = "postgres.host"',
        'A = "redis.user"',
        '"A B" = "redis.url"',
        '"/run/secrets/a" = "redis.password"',
        '[image]\narchive = "a.tar"\nhosts = { db = "mongodb" }',
        '[image]\narchive = "a.tar"\nhosts = { db = "redis:70000" }',
    ],
)
def test_invalid_entry_is_rejected(line: str) -> None:
    with pytest.raises(PlanError):
        read_plan(f"{HEAD}[connections]\n{line}\n", thing="plan.toml")


def test_probe_gets_the_password_from_a_file_and_not_its_command_line(tmp_path) -> None:
    plan = read_plan(HEAD + PLAN + '[service.health]\nexec = "printenv PASSWORD"', thing="plan")
    context = build_example_context(plan) | {"cfg": {"postgresql": {"password": "hidden"}}}
    context["pkg"] = {"svc_path": str(tmp_path)}

    def render(text: str) -> str:
        return compile_template(text, name="probe", strict=True, hook=True).render(context)

    (tmp_path / "hooks").mkdir()
    for name, script in render_probe_scripts(plan).items():
        (tmp_path / "hooks" / name).write_text(render(script.decode()))
    command = render(connect_probes(plan, plan.service).health.target)
    assert "hidden" not in command
    assert subprocess.check_output(["sh", "-c", command]) == b"hidden\n"
