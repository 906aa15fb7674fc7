"""Tests for the linter that checks a plan's defaults, hooks and templates before a build.

`strict=True` applies the rules for plan.toml, and `strict=False` those for Habitat's plan.sh. A
bind is a named dependency on another service.
"""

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


def make_plan_files(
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


def filter_messages(findings: list[PlanFinding], severity: Severity = Severity.ERROR) -> list[str]:
    return [str(finding) for finding in findings if finding.severity is severity]


def test_empty_directory_has_no_findings() -> None:
    assert check_plan_directory(PLAN, make_plan_files(), strict=True) == []


def test_default_toml_must_parse_and_fit_the_schema() -> None:
    assert any(
        entry.startswith("default.toml:2")
        for entry in filter_messages(
            check_plan_directory(PLAN, make_plan_files(default="a = 1\nb = \n"), strict=True)
        )
    )
    schema = '{"properties": {"port": {"type": "integer"}}}'
    (error,) = filter_messages(
        check_plan_directory(
            PLAN, make_plan_files(default='port = "x"\n', schema=schema), strict=True
        )
    )
    assert error.startswith("default.toml: port")
    # A misspelled key gets a suggestion.
    (unknown,) = filter_messages(
        check_plan_directory(
            PLAN, make_plan_files(default="prot = 1\n", schema=schema), strict=True
        )
    )
    assert "port" in unknown
    assert filter_messages(check_plan_directory(PLAN, make_plan_files(schema="{"), strict=True))
    needed = '{"properties": {"env": {"required": ["KEY"], "additionalProperties": true}}}'
    assert (
        filter_messages(
            check_plan_directory(
                PLAN, make_plan_files(default="[env]\n", schema=needed), strict=True
            )
        )
        == []
    ), "a required key may be left to the operator"


def test_exposed_exports_must_be_ports() -> None:
    """The EXPOSES metadata file is generated from these values."""
    plan = replace(PLAN, exports={"http": "http.port", "host": "host"}, exposes=("http",))
    assert (
        filter_messages(
            check_plan_directory(
                plan, make_plan_files(default="host = 'x'\n[http]\nport = 80\n"), strict=True
            )
        )
        == []
    )
    for value in ("0", "70000", "true", "'x'", "1.5"):
        (error,) = filter_messages(
            check_plan_directory(
                plan, make_plan_files(default=f"host = 'x'\n[http]\nport = {value}\n"), strict=True
            )
        )
        assert "must be a port" in error
    missing = check_plan_directory(
        plan, make_plan_files(default="[http]\nport = 80\n"), strict=True
    )
    assert filter_messages(missing, Severity.WARNING) == [
        "default.toml: does not define host, which is exported as host"
    ]


def test_service_needs_exactly_one_of_run_key_and_run_hook() -> None:
    in_plan, without_run = (
        replace(PLAN, service=Service(run="web")),
        replace(PLAN, service=Service()),
    )
    hook = make_plan_files(hooks={"run": "#!/bin/sh\nexec web\n"})
    assert filter_messages(check_plan_directory(in_plan, make_plan_files(), strict=True)) == []
    assert filter_messages(check_plan_directory(without_run, hook, strict=True)) == []
    assert "remove one" in filter_messages(check_plan_directory(in_plan, hook, strict=True))[0]
    assert (
        "requires either"
        in filter_messages(check_plan_directory(without_run, make_plan_files(), strict=True))[0]
    )


def test_unknown_hooks_get_a_hint() -> None:
    """An unknown hook is only a warning for plan.sh, where outdated names are still common."""
    misspelled = make_plan_files(hooks={"helth-check.sh": "#!/bin/sh\n"})
    (error,) = filter_messages(check_plan_directory(PLAN, misspelled, strict=True))
    assert error.startswith("hooks/helth-check.sh: ")
    assert "did you mean 'health-check'?" in error
    old = check_plan_directory(
        PLAN, make_plan_files(hooks={"health_check": "#!/bin/sh\n"}), strict=False
    )
    assert filter_messages(old) == []
    assert "health-check" in filter_messages(old, Severity.WARNING)[0]


def test_reload_hook_is_pointed_to_reconfigure() -> None:
    files = make_plan_files(hooks={"reload": "#!/bin/sh\n"})
    findings = check_plan_directory(PLAN, files, strict=False)
    assert "reconfigure" in filter_messages(findings, Severity.WARNING)[0]


def test_templates_must_compile_and_values_in_hooks_be_quoted() -> None:
    broken = make_plan_files(
        default="name = 'a'",
        config={"a.conf": "x\n{{#if cfg.a}}\n"},
        hooks={"init": "#!/bin/sh\necho {{cfg.name}}\n"},
    )
    findings = check_plan_directory(PLAN, broken, strict=True)
    assert filter_messages(findings)[0].startswith("config/a.conf:")
    (unquoted,) = filter_messages(findings, Severity.WARNING)
    assert unquoted.startswith("hooks/init:2: ")
    assert (
        filter_messages(
            check_plan_directory(
                PLAN,
                make_plan_files("name = 'a'", hooks={"init": "#!/bin/sh\necho {{sh cfg.name}}\n"}),
                strict=True,
            ),
            Severity.WARNING,
        )
        == []
    )


def test_missing_checksum_is_a_warning_except_for_local_files() -> None:
    pins = (
        Pin(scheme=Scheme.NPM, locator="a@1.0.0", sha256=None),
        Pin(scheme=Scheme.FILE, locator="a", sha256=None),
    )
    (warning,) = check_sources(replace(PLAN, sources=(Source(pins=pins),)))
    assert "npm a@1.0.0 has no sha256" in warning.message


def test_unexpanded_environment_variable_is_a_warning() -> None:
    """No shell evaluates these values. Only `$prefix` and its aliases are substituted."""
    plan = replace(
        PLAN,
        environment={"A": "$prefix/a:${pkg_prefix}/b", "B": "$HOME/b"},
        environment_push={"C": "${X}"},
    )
    findings = filter_messages(
        check_plan_directory(plan, make_plan_files(), strict=True), Severity.WARNING
    )
    assert [entry.partition(" contains")[0] for entry in findings] == [
        "plan.toml: B",
        "plan.toml: C",
    ]


def test_a_template_in_a_default_value_is_a_warning() -> None:
    """Default values are not rendered. The template syntax of other programs is ignored."""
    default = 'log = "{{.Level}}"\n[db]\nfiles = ["a", "{{pkg.svc_data_path}}/db"]\n'
    (warning,) = filter_messages(
        check_plan_directory(PLAN, make_plan_files(default=default), strict=True), Severity.WARNING
    )
    assert warning.startswith("default.toml: db.files is not rendered as a template, ")
    assert "{{pkg.svc_data_path}}" in warning


def test_unquoted_value_in_probe_command_is_a_warning() -> None:
    """Like hooks, probe commands are run by a shell."""
    service = Service(
        run="web",
        ready=Probe(kind=ProbeKind.EXEC, target="ping {{cfg.host}}"),
        health=Probe(kind=ProbeKind.TCP, target="{{cfg.host}}"),
    )
    (unquoted,) = filter_messages(
        check_plan_directory(
            replace(PLAN, service=service), make_plan_files(default="host = 'a'"), strict=True
        ),
        Severity.WARNING,
    )
    assert unquoted.startswith("plan.toml [service.ready]:1: {{cfg.host}} is not quoted")


@pytest.mark.parametrize(
    ("tag", "is_reported"),
    [
        ("{{sys.ip}}", False),
        ("{{cfg.port}}", False),
        ("{{cfg.pool.size}}", False),
        ("{{bind.api.first.sys.ip}}", False),
        ("{{bind.api.first.cfg.port}}", False),
        ("{{bind.api.first.cfg.admin_port}}", False),
        ("{{bind.api.first.cfg.transport}}", True),
        ("{{cfg.admin_port}}", True),
        ("{{cfg.pool}}", True),
        ("'{{sh cfg.port}}'", True),
    ],
)
def test_a_value_that_cannot_contain_a_space_needs_no_quotes(tag: str, is_reported: bool) -> None:
    plan = replace(PLAN, service=Service(run=f"web {tag}"))
    files = make_plan_files(default="port = 80\nadmin_port = 'none'\npool.size = 4")
    warnings = filter_messages(check_plan_directory(plan, files, strict=True), Severity.WARNING)
    assert any("is not quoted" in warning for warning in warnings) == is_reported


def test_unguarded_leader_reference_is_a_warning() -> None:
    findings = check_plan_directory(
        PLAN, make_plan_files(config={"a": "x\nmaster = {{svc.leader.sys.ip}}\n"}), strict=True
    )
    (warning,) = filter_messages(findings, Severity.WARNING)
    assert warning.startswith("config/a:2: svc.leader.sys.ip is empty while there is no leader")


@pytest.mark.parametrize(
    ("script", "line"),
    [
        ("web &", 2),
        ("# don't wait\nweb & \n\necho $! >pid\nexit 0\n", 3),
        ("redis-server --daemonize yes", 2),
        # The next word could be the option's value, so this case is not obvious.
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
def test_daemonizing_run_hook_is_a_warning(script: str, line: int | None) -> None:
    """Only obvious cases are reported. A background helper before a foreground command is fine."""
    service = replace(PLAN, service=Service())
    findings = filter_messages(
        check_plan_directory(
            service, make_plan_files(hooks={"run": f"#!/bin/sh\n{script}"}), strict=True
        ),
        Severity.WARNING,
    )
    assert [entry.partition(": ")[0] for entry in findings] == (
        [f"hooks/run:{line}"] if line else []
    )


@pytest.mark.parametrize(
    ("target", "message"),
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
def test_hard_coded_probe_port_is_a_warning(target: str, message: str | None) -> None:
    """Port 8081 is not reported because it is configured and may be meant for the probe."""
    service = Service(run="web", ready=Probe(kind=ProbeKind.TCP, target=target))
    plan = replace(PLAN, service=service, exports={"http": "http.port"})
    findings = filter_messages(
        check_plan_directory(
            plan, make_plan_files(default="admin = 8081\n[http]\nport = 8080\n"), strict=True
        ),
        Severity.WARNING,
    )
    if message:
        (warning,) = findings
        assert message in warning
    else:
        assert findings == []


def test_undefined_template_variable_is_a_warning() -> None:
    """It is probably a typo, but it is not an error because an operator may supply the value."""
    files = {
        "a": "x\n{{cfg.prot}}\n",
        "b": "{{pkg.svc_path}} {{svc.me.sys.ip}} {{#if (lookup cfg 'tls')}}x{{/if}}",
    }
    findings = filter_messages(
        check_plan_directory(
            PLAN, make_plan_files(default="port = 1\n", config=files), strict=True
        ),
        Severity.WARNING,
    )
    assert len(findings) == 1
    assert findings[0].startswith("config/a:2: cfg.prot is not defined")
    assert "did you mean cfg.port?" in findings[0]
    assert (
        filter_messages(
            check_plan_directory(
                PLAN, make_plan_files(default="port = 1\n", config=files), strict=False
            ),
            Severity.WARNING,
        )
        == []
    )


def test_invalid_checks_file_is_reported_with_line_number() -> None:
    """The file is packaged, so it would otherwise fail on every host."""
    findings = check_tests('[http]\n"/" = 200\n[port]\n80 = true\n', strict=True)
    assert [str(finding) for finding in findings] == [
        "tests/checks.toml:3: unknown key 'port', did you mean 'tcp'?"
    ]


def test_packaged_check_that_sends_data_is_a_warning() -> None:
    """Packaged checks also run on production hosts."""
    text = '[http]\n"/" = 200\n"signs" = { http = "/", send = "name=Ada" }\n'
    (finding,) = check_tests(text, strict=True)
    assert finding.severity == Severity.WARNING
    assert finding.line == 3
    # The warning suggests a file that is not packaged.
    assert "default.checks.toml" in finding.message
    assert check_tests(text, strict=True, file="tests/default.checks.toml") == []


def test_templates_must_work_without_an_optional_bind() -> None:
    """The build renders templates with all binds, but a host may omit the optional ones."""
    plan = replace(PLAN, binds_optional={"cache": ("port",)}, service=Service(run="web"))
    guarded = {
        "web.conf": (
            "{{#if bind.cache}}{{bind.cache.first.cfg.port}}{{/if}}{{#each "
            "bind.cache.members}}{{cfg.port}}{{/each}}"
        )
    }
    assert (
        filter_messages(
            check_plan_directory(plan, make_plan_files(default="", config=guarded), strict=True),
            Severity.WARNING,
        )
        == []
    )
    (missing,) = filter_messages(
        check_plan_directory(
            plan,
            make_plan_files(default="", config={"web.conf": "\n{{bind.cache.first.cfg.port}}"}),
            strict=True,
        ),
        Severity.WARNING,
    )
    assert missing.startswith(
        "config/web.conf:2: fails without the optional bind cache: "
        "wrap its values in {{#if bind.cache}}"
    )


@pytest.mark.parametrize(
    ("text", "message"),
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
def test_templates_must_work_without_several_optional_binds(text: str, message: str | None) -> None:
    """A template that falls back from one bind to another fails only if both are absent."""
    plan = replace(PLAN, binds_optional={"a": (), "b": (), "c": ()}, service=Service(run="web"))
    findings = filter_messages(
        check_plan_directory(
            plan, make_plan_files(default="", config={"web.conf": text}), strict=True
        ),
        Severity.WARNING,
    )
    if message:
        (warning,) = findings
        assert message in warning
    else:
        assert findings == []


def test_leader_warning_names_the_referenced_bind() -> None:
    plan = replace(PLAN, binds={"a": ()}, service=Service(run="web"))
    files = {"web.conf": "{{bind.a.leader.sys.ip}}"}
    findings = filter_messages(
        check_plan_directory(plan, make_plan_files(default="", config=files), strict=True),
        Severity.WARNING,
    )
    assert any("wrap it in {{#if bind.a.leader}}" in entry for entry in findings)


def test_binary_or_latin1_template_is_rejected_with_advice() -> None:
    logo = replace(make_plan_files(), config={"logo.png": b"\x89PNG\r\n\x1a\n\x00\xff"})
    (error,) = filter_messages(check_plan_directory(PLAN, logo, strict=True))
    assert error.startswith(
        "config/logo.png: is a binary file, but every file in config/ and hooks/ must be a template"
    )
    assert "{{pkg.path}}/NAME" in error
    latin = replace(make_plan_files(), config={"a.conf": "name = Zoë\n".encode("latin-1")})
    assert (
        "iconv -f LATIN1 -t UTF-8"
        in filter_messages(check_plan_directory(PLAN, latin, strict=True))[0]
    )


def test_missing_source_file_is_a_warning(tmp_path: Path) -> None:
    (tmp_path / "plan.toml").write_text(
        '[package]\nname = "a"\nversion = "1"\n[[source]]\nfile = "a.c"\n'
    )

    def find_source_warnings() -> list[tuple[Severity, str]]:
        outcome = check_plan(tmp_path, root=Root(tmp_path / "root"), environ={})
        return [
            (finding.severity, finding.message)
            for finding in outcome.findings
            if "a.c" in finding.message
        ]

    assert find_source_warnings() == [
        (
            Severity.WARNING,
            (
                f"source file a.c is not a regular file in {tmp_path}; next: "
                "correct the path, or create the file"
            ),
        )
    ]
    (tmp_path / "a.c").touch()
    assert not find_source_warnings()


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
            "is not in this host's time zone database" in finding.message
            for finding in outcome.findings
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
    """In Handlebars, `~` strips adjacent whitespace. `lines` lists the lines that get a warning."""
    findings = check_plan_directory(PLAN, make_plan_files(config={"a.conf": text}), strict=False)
    assert [(finding.file, finding.line) for finding in findings] == [
        ("config/a.conf", line) for line in lines
    ]
