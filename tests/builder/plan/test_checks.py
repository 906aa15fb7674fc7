"""What is said about a plan's folder before anything is built."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from builder.plan.checks import (
    PlanFinding,
    Severity,
    check_plan_directory,
    check_sources,
    check_tests,
)
from builder.plan.folder import Folder
from builder.plan.model import Plan, Probe, Service
from builder.plan.source import Pin, Scheme, Source
from builder.steps.check_command import check_plan
from hart.root import Root
from hart.runtime.probes import ProbeKind

PLAN = Plan(origin="acme", name="web", version="1")


def folder(
    default: str | None = None,
    schema: str | None = None,
    hooks: dict[str, str] | None = None,
    config: dict[str, str] | None = None,
) -> Folder:
    return Folder(
        default_toml=default,
        schema=schema,
        hooks={name.partition(".")[0]: text.encode() for name, text in (hooks or {}).items()},
        hook_files={name.partition(".")[0]: name for name in hooks or {}},
        config={name: text.encode() for name, text in (config or {}).items()},
        config_install={},
    )


def told(findings: list[PlanFinding], severity: Severity = Severity.ERROR) -> list[str]:
    return [str(finding) for finding in findings if finding.severity is severity]


def test_an_empty_folder_is_fine() -> None:
    """Nothing to say about nothing."""
    assert check_plan_directory(PLAN, folder(), strict=True) == []


def test_default_toml_must_parse_and_fit_the_schema() -> None:
    """With the key that is wrong, and a hint for a misspelt one."""
    assert any(
        entry.startswith("default.toml:2")
        for entry in told(check_plan_directory(PLAN, folder(default="a = 1\nb = \n"), strict=True))
    )
    schema = '{"properties": {"port": {"type": "integer"}}}'
    (wrong,) = told(
        check_plan_directory(PLAN, folder(default='port = "x"\n', schema=schema), strict=True)
    )
    assert wrong.startswith("default.toml: port")
    (unknown,) = told(
        check_plan_directory(PLAN, folder(default="prot = 1\n", schema=schema), strict=True)
    )
    assert "port" in unknown
    assert told(check_plan_directory(PLAN, folder(schema="{"), strict=True))
    needed = '{"properties": {"env": {"required": ["KEY"], "additionalProperties": true}}}'
    assert (
        told(check_plan_directory(PLAN, folder(default="[env]\n", schema=needed), strict=True))
        == []
    ), "an operator sets it"


def test_exposed_exports_must_be_ports() -> None:
    """Since EXPOSES is made of them."""
    plan = replace(PLAN, exports={"http": "http.port", "host": "host"}, exposes=("http",))
    assert (
        told(
            check_plan_directory(
                plan, folder(default="host = 'x'\n[http]\nport = 80\n"), strict=True
            )
        )
        == []
    )
    for value in ("0", "70000", "true", "'x'", "1.5"):
        (wrong,) = told(
            check_plan_directory(
                plan, folder(default=f"host = 'x'\n[http]\nport = {value}\n"), strict=True
            )
        )
        assert "must be a port" in wrong
    missing = check_plan_directory(plan, folder(default="[http]\nport = 80\n"), strict=True)
    assert told(missing, Severity.WARNING) == [
        "default.toml: does not define host, which is exported as host"
    ]


def test_a_service_says_once_how_it_runs() -> None:
    """In the plan or in hooks/run, not in both, not in neither."""
    in_plan, silent = replace(PLAN, service=Service(run="web")), replace(PLAN, service=Service())
    hook = folder(hooks={"run": "#!/bin/sh\nexec web\n"})
    assert told(check_plan_directory(in_plan, folder(), strict=True)) == []
    assert told(check_plan_directory(silent, hook, strict=True)) == []
    assert "remove one" in told(check_plan_directory(in_plan, hook, strict=True))[0]
    assert "requires either" in told(check_plan_directory(silent, folder(), strict=True))[0]


def test_unknown_hooks_get_a_hint() -> None:
    """An error in a plan.toml, a warning in a plan.sh, where old names are still about."""
    odd = folder(hooks={"helth-check.sh": "#!/bin/sh\n"})
    (wrong,) = told(check_plan_directory(PLAN, odd, strict=True))
    assert wrong.startswith("hooks/helth-check.sh: ")
    assert "did you mean 'health-check'?" in wrong
    old = check_plan_directory(PLAN, folder(hooks={"health_check": "#!/bin/sh\n"}), strict=False)
    assert told(old) == []
    assert "health-check" in told(old, Severity.WARNING)[0]


def test_templates_must_compile_and_values_in_hooks_be_quoted() -> None:
    """With file and line."""
    broken = folder(
        default="name = 'a'",
        config={"a.conf": "x\n{{#if cfg.a}}\n"},
        hooks={"init": "#!/bin/sh\necho {{cfg.name}}\n"},
    )
    findings = check_plan_directory(PLAN, broken, strict=True)
    assert told(findings)[0].startswith("config/a.conf:")
    (unquoted,) = told(findings, Severity.WARNING)
    assert unquoted.startswith("hooks/init:2: ")
    assert (
        told(
            check_plan_directory(
                PLAN,
                folder("name = 'a'", hooks={"init": "#!/bin/sh\necho {{sh cfg.name}}\n"}),
                strict=True,
            ),
            Severity.WARNING,
        )
        == []
    )


def test_a_missing_pin_is_a_warning_until_the_build() -> None:
    """But not for a file of the folder itself."""
    pins = (
        Pin(scheme=Scheme.NPM, locator="a@1.0.0", sha256=None),
        Pin(scheme=Scheme.FILE, locator="a", sha256=None),
    )
    (warned,) = check_sources(replace(PLAN, sources=(Source(pins=pins),)))
    assert "npm a@1.0.0 has no sha256" in warned.message


def test_a_variable_that_nothing_replaces_is_a_warning() -> None:
    """No shell reads the run-time environment; the package's own directory is put in under each of
    its names.
    """
    plan = replace(
        PLAN,
        environment={"A": "$prefix/a:${pkg_prefix}/b", "B": "$HOME/b"},
        environment_push={"C": "${X}"},
    )
    found = told(check_plan_directory(plan, folder(), strict=True), Severity.WARNING)
    assert [entry.partition(" contains")[0] for entry in found] == ["plan.toml: B", "plan.toml: C"]


def test_a_template_in_a_default_value_is_a_warning() -> None:
    """Values go into templates and are none: the program would get the braces. Those of other
    programs are left alone.
    """
    default = 'log = "{{.Level}}"\n[db]\nfiles = ["a", "{{pkg.svc_data_path}}/db"]\n'
    (warned,) = told(
        check_plan_directory(PLAN, folder(default=default), strict=True), Severity.WARNING
    )
    assert warned.startswith("default.toml: db.files is not rendered as a template, ")
    assert "{{pkg.svc_data_path}}" in warned


def test_values_in_a_probes_command_are_quoted_too() -> None:
    """A shell reads it, as it reads a hook."""
    service = Service(
        run="web",
        ready=Probe(kind=ProbeKind.EXEC, target="ping {{cfg.host}}"),
        health=Probe(kind=ProbeKind.TCP, target="{{cfg.host}}"),
    )
    (unquoted,) = told(
        check_plan_directory(
            replace(PLAN, service=service), folder(default="host = 'a'"), strict=True
        ),
        Severity.WARNING,
    )
    assert unquoted.startswith("plan.toml [service.ready]:1: {{cfg.host}} is not quoted")


def test_a_leader_that_may_be_missing_is_a_warning() -> None:
    """With its line."""
    found = check_plan_directory(
        PLAN, folder(config={"a": "x\nmaster = {{svc.leader.sys.ip}}\n"}), strict=True
    )
    (warned,) = told(found, Severity.WARNING)
    assert warned.startswith("config/a:2: svc.leader.sys.ip is empty while there is no leader")


@pytest.mark.parametrize(
    ("script", "line"),
    [
        ("web &", 2),
        ("# don't wait\nweb & \n\necho $! >pid\nexit 0\n", 3),
        ("redis-server --daemonize yes", 2),
        ("gunicorn --daemon app", None),
        ("gunicorn app --daemon", 2),
        ("redis-server --daemonize no", None),
        ("helper &\nexec web", None),
        ("web &\nwait", None),
        ("web 2>&1", None),
        ("a &&\nb", None),
        ("echo 'a &\n'", None),
    ],
)
def test_a_program_that_goes_to_the_background_is_a_warning(script: str, line: int | None) -> None:
    """Where it is plain to see; what runs in the foreground after it is the service."""
    service = replace(PLAN, service=Service())
    found = told(
        check_plan_directory(service, folder(hooks={"run": f"#!/bin/sh\n{script}"}), strict=True),
        Severity.WARNING,
    )
    assert [entry.partition(": ")[0] for entry in found] == ([f"hooks/run:{line}"] if line else [])


@pytest.mark.parametrize(
    ("target", "words"),
    [
        (
            "127.0.0.1:8080",
            "hard-codes port 8080 and ignores changes to http.port: use {{cfg.http.port}}",
        ),
        ("127.0.0.1:9090", "uses port 9090, but the service exports http.port = 8080"),
        ("127.0.0.1:8081", None),
        ("127.0.0.1:{{cfg.http.port}}", None),
    ],
)
def test_a_probe_of_another_port_than_the_exported_one_is_a_warning(
    target: str, words: str | None
) -> None:
    """Only where it is certain: 8081 is in the configuration, so it may be a port for the probe."""
    service = Service(run="web", ready=Probe(kind=ProbeKind.TCP, target=target))
    plan = replace(PLAN, service=service, exports={"http": "http.port"})
    found = told(
        check_plan_directory(
            plan, folder(default="admin = 8081\n[http]\nport = 8080\n"), strict=True
        ),
        Severity.WARNING,
    )
    assert [words in entry for entry in found] == ([True] if words else [])


def test_a_name_without_a_value_is_a_warning() -> None:
    """A misspelt key is found before a service does not start for it; an operator may still have to
    give some value.
    """
    files = {
        "a": "x\n{{cfg.prot}}\n",
        "b": "{{pkg.svc_path}} {{svc.me.sys.ip}} {{#if (lookup cfg 'tls')}}x{{/if}}",
    }
    found = told(
        check_plan_directory(PLAN, folder(default="port = 1\n", config=files), strict=True),
        Severity.WARNING,
    )
    assert len(found) == 1
    assert found[0].startswith("config/a:2: cfg.prot is not defined")
    assert "did you mean cfg.port?" in found[0]
    assert (
        told(
            check_plan_directory(PLAN, folder(default="port = 1\n", config=files), strict=False),
            Severity.WARNING,
        )
        == []
    )


def test_mistakes_in_the_checks_of_the_service_are_errors_with_their_lines() -> None:
    """They would become part of the package, and fail on every host."""
    found = check_tests('[http]\n"/" = 200\n[port]\n80 = true\n', strict=True)
    assert [str(each) for each in found] == [
        "tests/checks.toml:3: unknown key 'port', did you mean 'tcp'?"
    ]


def test_a_check_that_writes_is_for_the_test_of_a_plan_only() -> None:
    """Every host runs the checks of a package, also those with data that counts."""
    text = '[http]\n"/" = 200\n"signs" = { http = "/", send = "name=Ada" }\n'
    (found,) = check_tests(text, strict=True)
    assert (found.severity, found.line, "default.checks.toml" in found.message) == (
        Severity.WARNING,
        3,
        True,
    )
    assert check_tests(text, strict=True, file="tests/default.checks.toml") == []


def test_templates_must_work_without_an_optional_bind() -> None:
    """The build renders them with all binds, and a host perhaps without."""
    plan = replace(PLAN, binds_optional={"cache": ("port",)}, service=Service(run="web"))
    tested = {
        "web.conf": (
            "{{#if bind.cache}}{{bind.cache.first.cfg.port}}{{/if}}{{#each "
            "bind.cache.members}}{{cfg.port}}{{/each}}"
        )
    }
    assert (
        told(
            check_plan_directory(plan, folder(default="", config=tested), strict=True),
            Severity.WARNING,
        )
        == []
    )
    (missing,) = told(
        check_plan_directory(
            plan,
            folder(default="", config={"web.conf": "\n{{bind.cache.first.cfg.port}}"}),
            strict=True,
        ),
        Severity.WARNING,
    )
    assert missing.startswith(
        "config/web.conf:2: fails without the optional bind cache: "
        "wrap its values in {{#if bind.cache}}"
    )


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (
            "{{#if bind.a}}{{bind.a.first.sys.ip}}{{else}}{{bind.b.first.sys.ip}}{{/if}}",
            "the optional bind b when a is also absent: wrap its values in {{#if bind.b}}",
        ),
        (
            "{{#if bind.a}}x{{else if bind.b}}x{{else}}{{bind.c.first.sys.ip}}{{/if}}",
            "the optional bind c when a and b are also absent: wrap its values in {{#if bind.c}}",
        ),
        (
            "{{#if bind.a}}{{bind.b.first.sys.ip}}{{/if}}",
            "the optional bind b: wrap its values in {{#if bind.b}}",
        ),
        (
            "{{#if bind.a}}{{bind.a.first.sys.ip}}{{else if bind.b}}{{bind.b.first.sys.ip}}{{/if}}",
            None,
        ),
    ],
)
def test_templates_must_work_without_several_optional_binds(text: str, words: str | None) -> None:
    """One bind may stand in for another, so each alone can be absent, and both together cannot."""
    plan = replace(PLAN, binds_optional={"a": (), "b": (), "c": ()}, service=Service(run="web"))
    found = told(
        check_plan_directory(plan, folder(default="", config={"web.conf": text}), strict=True),
        Severity.WARNING,
    )
    assert [words is not None and words in entry for entry in found] == ([True] if words else [])


def test_the_advice_for_a_leader_names_the_one_that_is_used() -> None:
    plan = replace(PLAN, binds={"a": ()}, service=Service(run="web"))
    files = {"web.conf": "{{bind.a.leader.sys.ip}}"}
    found = told(
        check_plan_directory(plan, folder(default="", config=files), strict=True), Severity.WARNING
    )
    assert any("wrap it in {{#if bind.a.leader}}" in entry for entry in found)


def test_a_binary_file_among_the_templates_is_named_with_the_place_for_it() -> None:
    logo = replace(folder(), config={"logo.png": b"\x89PNG\r\n\x1a\n\x00\xff"})
    (said,) = told(check_plan_directory(PLAN, logo, strict=True))
    assert said.startswith(
        "config/logo.png: is a binary file, but every file in config/ and hooks/ must be a template"
    )
    assert "{{pkg.path}}/NAME" in said
    latin = replace(folder(), config={"a.conf": "name = Zoë\n".encode("latin-1")})
    assert "iconv -f LATIN1 -t UTF-8" in told(check_plan_directory(PLAN, latin, strict=True))[0]


def test_a_source_that_the_folder_lacks_is_a_warning(tmp_path: Path) -> None:
    (tmp_path / "plan.toml").write_text(
        '[package]\nname = "a"\nversion = "1"\n[[source]]\nfile = "a.c"\n'
    )

    def found() -> list[tuple[Severity, str]]:
        outcome = check_plan(tmp_path, root=Root(tmp_path / "root"), environ={})
        return [(each.severity, each.message) for each in outcome.findings if "a.c" in each.message]

    assert found() == [
        (
            Severity.WARNING,
            (
                f"source file a.c: is not a regular file in {tmp_path}; next: "
                "correct the path, or create the file"
            ),
        )
    ]
    (tmp_path / "a.c").touch()
    assert not found()


@pytest.mark.parametrize(("zone", "count"), [("Europe/Berln", 1), ("UTC", 0)])
def test_a_time_zone_that_this_host_does_not_know_is_a_warning(
    tmp_path: Path, zone: str, count: int
) -> None:
    job = f'[service]\nrun = "x"\n[process.a]\nrun = "x"\ncron = "@daily"\ntime_zone = "{zone}"\n'
    (tmp_path / "plan.toml").write_text(f'[package]\nname = "a"\nversion = "1"\n{job}')
    outcome = check_plan(tmp_path, root=Root(tmp_path / "root"), environ={})
    assert (
        outcome.errors,
        sum(
            "is not in this host's time zone database" in each.message for each in outcome.findings
        ),
    ) == ([], count)


@pytest.mark.parametrize(
    ("text", "lines"),
    [
        ("# note\n{{~#if cfg.a}}\nb\n{{~/if}}\nc\n", [2]),
        ("{{#each cfg.a}}\r\nb\r\n  {{~/each}}\r\nc", [3]),
        ("a\n{{#if cfg.a}}\nb\n{{/if}}\nc\n", []),
        ("a\n{{#if cfg.a~}}\nb\n{{/if~}}\nc\n", []),
        ("a\n{{~#if cfg.a~}}\nb\n{{~/if~}}\nc\n", []),  # Habitat 1.6 joins these lines too.
        ("a\n{{~#if cfg.a}} b{{/if}}\n{{~cfg.a}}\nc\n", []),
        ("{{~#if cfg.a}}\nb\n{{~/if}}\n", []),  # There is no other line to join.
    ],
)
def test_a_habitat_plan_gets_a_warning_where_a_tilde_joins_lines(text, lines) -> None:
    findings = check_plan_directory(PLAN, folder(config={"a.conf": text}), strict=False)
    assert [(finding.file, finding.line) for finding in findings] == [
        ("config/a.conf", line) for line in lines
    ]
