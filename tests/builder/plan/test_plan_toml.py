"""Tests for parsing and validating plan.toml, a package's build recipe.

An error's `thing` is its subject.
"""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from builder.outputs.metadata import render_service_toml
from builder.plan.model import Plan, Probe
from builder.plan.plan_toml import PLACES, read_plan
from builder.plan.source import Scheme, WheelOrSdist
from hart.ident import Ident
from hart.runtime.probes import ProbeKind
from hart.toml import loads
from steadlib.errors import InputError, PlanError

SHA = "a" * 64
MINIMAL = '[package]\nname = "web"\nversion = "1.0"\n'

FULL = f"""
exposes = ["http"]
[package]
name = "web"
origin = "acme"
version = "1.0"
license = "MIT"
deps = ["core/redis/7.0.15"]
build_deps = ["core/gcc"]
bin_dirs = ["bin"]
[[source]]
url = "https://example.org/web-1.0.tar.gz"
sha256 = "{SHA.upper()}"
into = "web"
strip = 1
[[source.alternate]]
pypi = "web==1.0"
format = "sdist"
sha256 = "{SHA}"
strip = 0
[[source]]
debian = "redis=5:7.0.15-1~deb12u1"
debian_file = "redis_7.0.15.orig.tar.gz"
[steps]
build = "make"
[service]
run = "web {{{{cfg.port}}}}"
user = "www"
stop_signal = "sigint"
stop_timeout_s = 5
private_tmp = true
listen = ["{{{{cfg.port}}}}", "127.0.0.1:8081"]
overlap = true
[service.limits]
memory = "64 m"
cpu = 0.5
[service.logs]
keep = "200 MiB"
rate = 0
[service.ready]
http = "http://127.0.0.1:{{{{cfg.port}}}}/"
deadline_s = 10
[service.health]
exec = "true"
failures = 2
successes = 3
splay_s = 0
[service.drain]
wait_s = 2
timeout_s = 30
[exports]
http = "http.port"
[binds]
db = ["port"]
[binds_optional]
cache = ["port"]
[environment.set]
WEB = "$prefix"
[environment.push]
PYTHONPATH = "$prefix/lib"
[config]
schema = "schemas/config.json"
"""


def read(text: str) -> Plan:
    return read_plan(text, thing="plan.toml")


@pytest.mark.parametrize(
    ("key", "kind", "target"),
    [("notify = true", ProbeKind.NOTIFY, ""), ("fd = 3", ProbeKind.FD, "3")],
)
def test_service_can_report_its_own_readiness(key: str, kind: ProbeKind, target: str) -> None:
    service = read(
        MINIMAL + f"[service]\nrun = 'web'\n[service.ready]\n{key}\ndeadline_s = 5\n"
    ).service
    assert service is not None
    assert service.ready == Probe(kind=kind, target=target, numbers={"deadline_s": 5.0})
    assert render_service_toml(service) == f"[ready]\n{key}\ndeadline_s = 5.0\n"


def get_error_message(text: str) -> str:
    with pytest.raises(PlanError) as caught:
        read(text)
    return f"{caught.value.thing}: {caught.value.cause}"


def test_minimal_plan_gets_defaults() -> None:
    plan = read(MINIMAL)
    assert (plan.origin, plan.name, plan.version) == (None, "web", "1.0")
    assert plan.service is None
    assert plan.bin_dirs is None
    assert plan.sources == ()


def test_a_full_plan_is_read() -> None:
    plan = read(FULL)
    assert plan.deps == (Ident("core", "redis", "7.0.15"),)
    assert plan.license == ("MIT",)
    url, pypi = plan.sources[0].pins
    assert (url.scheme, url.sha256, url.strip) == (Scheme.URL, SHA, 1)
    assert (pypi.scheme, pypi.format, pypi.strip) == (Scheme.PYPI, WheelOrSdist.SDIST, 0)
    assert plan.sources[1].pins[0].debian_file == "redis_7.0.15.orig.tar.gz"
    assert plan.sources[1].pins[0].sha256 is None
    service = plan.service
    assert service is not None
    assert (service.user, service.group, service.stop_signal, service.stop_timeout_s) == (
        "www",
        "www",
        "INT",
        5,
    )
    assert (service.private_tmp, service.new_privileges, service.limits) == (
        True,
        False,
        {"memory": "64 MiB", "cpu": 0.5},
    )
    assert (service.listen, service.overlap) == (("{{cfg.port}}", "127.0.0.1:8081"), True)
    assert service.logs == {"keep": "200 MiB", "rate": 0}
    assert service.drain == {"wait_s": 2.0, "timeout_s": 30.0}
    assert service.ready is not None
    assert service.ready.kind is ProbeKind.HTTP
    assert service.ready.numbers == {"deadline_s": 10.0}
    assert plan.exposes == ("http",)
    assert plan.environment_push == {"PYTHONPATH": "$prefix/lib"}
    assert (plan.schema_file, plan.schema_required) == ("schemas/config.json", True)


def test_exposes_is_accepted_inside_the_exports_table() -> None:
    """TOML assigns any key that follows the [exports] header to that table."""
    assert read(MINIMAL + '[exports]\nhttp = "port"\nexposes = ["http"]\n').exposes == ("http",)


def test_alternate_source_inherits_unpack_setting() -> None:
    main, alternate = (
        f'npm = "a@1.0.0"\nsha256 = "{SHA}"\nunpack = false\n',
        f'url = "https://e.org/a"\nsha256 = "{SHA}"\n',
    )
    plan = read(f"{MINIMAL}[[source]]\n{main}[[source.alternate]]\n{alternate}")
    assert [pin.unpack for pin in plan.sources[0].pins] == [False, False]


@pytest.mark.parametrize(
    ("text", "location", "expected"),
    [
        (
            '[package]\nnmae = "x"\nname = "x"\nversion = "1"\n',
            "plan.toml:2",
            "did you mean 'name'?",
        ),
        (
            '[package]\nname = "x"\nversion = "1"\npkg_deps = []\n',
            "plan.toml:4",
            "use deps instead",
        ),
        (MINIMAL + '[stepz]\nbuild = "x"\n', "plan.toml:4", "did you mean 'steps'?"),
        (MINIMAL + '[steps]\nbiuld = "x"\n', "plan.toml:5", "did you mean 'build'?"),
        ('[package]\nname = "x"\nversion = 3\n', "plan.toml:3", "must be a string, not an integer"),
        ('[package]\nname = "x y"\nversion = "1"\n', "plan.toml:2", "not a valid name"),
        ('[package]\nname = "x"\nversion = "1/2"\n', "plan.toml:3", "not a valid version (letters"),
        ('[package]\nname = "x"\n', "plan.toml:1", "version is missing"),
        ("", "plan.toml", "[package] table is missing"),
        (MINIMAL + 'deps = ["zlib"]\n', "plan.toml:4", "has no origin"),
        (MINIMAL + 'deps = ["core/zlib", "core/zlib/1.2"]\n', "plan.toml:4", "listed twice"),
        (
            MINIMAL + 'bin_dirs = ["/usr/bin"]\n',
            "plan.toml:4",
            "not a directory relative to the prefix",
        ),
        (
            MINIMAL + 'bin_dirs = ["bin/../.."]\n',
            "plan.toml:4",
            "not a directory relative to the prefix",
        ),
        (MINIMAL + 'bin_dirs = ["a:b"]\n', "plan.toml:4", "not a directory relative to the prefix"),
        (MINIMAL + '[[source]]\nurl = "http://e.org/a"\n', "plan.toml:5", "is not an https URL"),
        (MINIMAL + '[[source]]\nurl = "ftp://e.org/a"\n', "plan.toml:5", "is not an https URL"),
        (
            MINIMAL + '[[source]]\nurl = "https://me:pw@e.org/a"\n',
            "plan.toml:5",
            "user name or password",
        ),
        (MINIMAL + '[[source]]\nurl = "https://e.org/a b"\n', "plan.toml:5", "must be %-encoded"),
        (MINIMAL + '[[source]]\nfile = "../secret"\n', "plan.toml:5", "inside the plan directory"),
        (
            MINIMAL + '[[source]]\nfile = "/etc/passwd"\n',
            "plan.toml:5",
            "inside the plan directory",
        ),
        (MINIMAL + '[[source]]\npypi = "six"\n', "plan.toml:5", "name==1.2.3"),
        (MINIMAL + '[[source]]\npypi = "six==1.0 --index-url=x"\n', "plan.toml:5", "name==1.2.3"),
        (MINIMAL + '[[source]]\nnpm = "git+ssh://x"\n', "plan.toml:5", "name@1.2.3"),
        (MINIMAL + '[[source]]\nnpm = "a@latest"\n', "plan.toml:5", "name@1.2.3"),
        (MINIMAL + '[[source]]\ndebian = "-o=Dir=x"\n', "plan.toml:5", "name=1:2.3-4"),
        (
            MINIMAL + '[[source]]\nnpm = "a@1.0.0"\nsha256 = "12"\n',
            "plan.toml:6",
            "not 64 hex digits",
        ),
        (MINIMAL + '[[source]]\nnpm = "a@1.0.0"\npypi = "a==1"\n', "plan.toml:4", "exactly one of"),
        (MINIMAL + "[[source]]\nunpack = true\n", "plan.toml:4", "exactly one of"),
        (
            MINIMAL + '[[source]]\nnpm = "a@1.0.0"\nformat = "wheel"\n',
            "plan.toml:6",
            "unknown key 'format'",
        ),
        (MINIMAL + '[[source]]\nnpm = "a@1.0.0"\nstrip = -1\n', "plan.toml:6", "between 0 and 16"),
        (
            MINIMAL + '[[source]]\nnpm = "a@1.0.0"\nfilename = "../x"\n',
            "plan.toml:6",
            "plain file name",
        ),
        (MINIMAL + '[service]\nstop_signal = "BOO"\n', "plan.toml:5", "is not one of HUP"),
        (
            MINIMAL + "[service]\nstop_timeout_s = 1.5\n",
            "plan.toml:5",
            "an integer, not a decimal number",
        ),
        (MINIMAL + "[service]\nstop_timeout_s = true\n", "plan.toml:5", "not true or false"),
        (MINIMAL + '[service]\nlisten = "web:80"\n', "plan.toml:5", "is not PORT or ADDRESS:PORT"),
        (
            MINIMAL + '[service]\nlisten = "80"\n[service.ready]\ntcp = "localhost:80"\n',
            "plan.toml:5",
            "must use http or exec instead of tcp",
        ),
        (
            MINIMAL + '[service]\nlisten = ["80", "81"]\n[service.ready]\nfd = 4\n',
            "plan.toml:6",
            # The two listening sockets occupy file descriptors 3 and 4.
            "use fd = 5",
        ),
        (MINIMAL + "[service.limits]\nmemory = 512\n", "plan.toml:5", "memory 512 is not between"),
        (MINIMAL + "[service.limits]\nmemory = true\n", "plan.toml:5", "memory True is not a size"),
        (
            MINIMAL + '[service.limits]\npids = "many"\n',
            "plan.toml:5",
            "pids 'many' is not an integer",
        ),
        (MINIMAL + "[service.logs]\nkeep = 512\n", "plan.toml:5", "keep 512 is not between"),
        (MINIMAL + "[service.limits]\nkeep = 512\n", "plan.toml:5", "[service.logs]"),
        (MINIMAL + "[service.limits]\nmem = 512\n", "plan.toml:5", "memory"),
        (MINIMAL + "[service]\nmemory = 512\n", "plan.toml:5", "[service.limits]"),
        (
            MINIMAL + '[service.ready]\ntcp = "a:1"\nhttp = "http://b/"\n',
            "plan.toml:4",
            "exactly one of http, tcp, exec, notify, fd (found",
        ),
        (
            MINIMAL + '[service.ready]\ntcp = "localhost"\n',
            "plan.toml:5",
            "'localhost' is not HOST:PORT",
        ),
        (
            MINIMAL + '[service.health]\nhttp = "http://a b/"\n',
            "plan.toml:5",
            "is not http://HOST:PORT/PATH",
        ),
        (
            MINIMAL + "[service.ready]\nnotify = false\n",
            "plan.toml:5",
            "notify must be true or omitted",
        ),
        (
            MINIMAL + "[service.ready]\nnotify = 1\n",
            "plan.toml:5",
            "notify must be true or omitted",
        ),
        (MINIMAL + "[service.ready]\nfd = 2\n", "plan.toml:5", "between 3 and 255"),
        (
            MINIMAL + "[service.ready]\nfd = 3\nnotify = true\n",
            "plan.toml:4",
            "found notify and fd",
        ),
        (
            MINIMAL + "[service.ready]\nfd = 3\ninterval_s = 1\n",
            "plan.toml:6",
            "the service reports its own readiness",
        ),
        (
            MINIMAL + '[service.health]\ntcp = "a:1"\nnotify = true\n',
            "plan.toml:6",
            "unknown key 'notify'",
        ),
        (
            MINIMAL + '[service.ready]\ntcp = "a:1"\nfailures = 2\n',
            "plan.toml:6",
            "unknown key 'failures'",
        ),
        (MINIMAL + '[service.health]\ntcp = "a:1"\ninterval_s = 0\n', "plan.toml:6", "more than 0"),
        (MINIMAL + '[exports]\n"a b" = "port"\n', "plan.toml:5", "not a valid name"),
        (MINIMAL + '[exports]\na = "x y"\n', "plan.toml:5", "dotted key"),
        ('exposes = ["a"]\n' + MINIMAL, "plan.toml:1", "not one of the exports"),
        (
            MINIMAL + '[binds]\na = ["x"]\n[binds_optional]\na = ["x"]\n',
            "plan.toml:7",
            "also in [binds]",
        ),
        (MINIMAL + '[environment.set]\nPATH = "x"\n', "plan.toml:5", "computed by the build"),
        (MINIMAL + '[environment.set]\nX = "a\\nb"\n', "plan.toml:5", "must be one line"),
        ("[package]\nname = \n", "plan.toml:2", "Invalid value"),
        ('[package]\nname = "web"\nversion = 1.0\n', "plan.toml:3", 'write version = "1.0"'),
        (MINIMAL + '[service.health]\ntcp = "a:1"\nfailures = 2.5\n', "plan.toml:6", "an integer"),
        (
            MINIMAL + '[service.health]\ntcp = "a:1"\nsuccesses = 0\n',
            "plan.toml:6",
            "between 1 and",
        ),
        (MINIMAL + '[service.health]\ntcp = "a:1"\nsplay_s = -1\n', "plan.toml:6", "at least 0"),
        (
            MINIMAL + '[service.health]\ntcp = "a:1"\ninterval_s = 5\nsplay_s = 6\n',
            "plan.toml:7",
            "must not exceed interval_s (5)",
        ),
        (
            MINIMAL + '[service.ready]\ntcp = "a:1"\nsplay_s = 1\n',
            "plan.toml:6",
            "unknown key 'splay_s'",
        ),
        (
            MINIMAL + '[service.health]\ntcp = "a:1"\nrestart_after = -1\n',
            "plan.toml:6",
            "between 0 and",
        ),
        (
            MINIMAL + '[service.health]\ntcp = "a:1"\nrestart_after = 1.5\n',
            "plan.toml:6",
            "an integer",
        ),
        (
            MINIMAL + '[service.ready]\ntcp = "a:1"\nrestart_after = 1\n',
            "plan.toml:6",
            "unknown key 'restart_after'",
        ),
        (MINIMAL + "[service.timeouts]\ninit = -1\n", "plan.toml:5", "0 means no limit"),
        (MINIMAL + '[service.timeouts]\ninit = "1h"\n', "plan.toml:5", "not a number of seconds"),
        (MINIMAL + "[service.timeouts]\nrun = 5\n", "plan.toml:5", "unknown key 'run'"),
        (MINIMAL + "[timeouts]\ninit = 5\n", "plan.toml:4", "[service.timeouts]"),
        (MINIMAL + "[service.drain]\nwait_s = -1\n", "plan.toml:5", "at least 0"),
        (
            MINIMAL + "[service.drain]\nwait_s = 70\n",
            "plan.toml:5",
            "must not exceed timeout_s (60)",
        ),
        (MINIMAL + "[service.drain]\nwait = 7\n", "plan.toml:5", "unknown key 'wait'"),
        (MINIMAL + '[service.health]\nhttp = ""\n', "plan.toml:5", "http is empty"),
        (MINIMAL + '[source]\nnpm = "a@1.0.0"\n', "plan.toml:4", "double brackets, [[source]]"),
        (
            MINIMAL + '[[source]]\nnpm = "a@1.0.0"\n[source.alternate]\nurl = "x"\n',
            "plan.toml:6",
            "[[source.alternate]]",
        ),
        (
            MINIMAL + '[[source]]\nnpm = "a@1.0.0"\nshasum = "x"\n',
            "plan.toml:6",
            "use sha256 instead",
        ),
        (MINIMAL + '[steps]\ncompile = "make"\n', "plan.toml:5", "use build instead"),
        (MINIMAL + '[steps]\ndeps = ["core/x"]\n', "plan.toml:5", "belongs in [package]"),
        ('deps = ["core/x"]\n' + MINIMAL, "plan.toml:1", "belongs in [package]"),
        (MINIMAL + 'service = {run = "x"}\n', "plan.toml:4", "a separate table, [service]"),
        (
            MINIMAL + '[exports]\na = "port"\nexposes = ["b"]\n',
            "plan.toml:6",
            "not one of the exports",
        ),
        (MINIMAL + 'description = "\\u001b[31m"\n', "plan.toml:4", "control characters"),
        (MINIMAL + 'license = ["\\u001b[31m"]\n', "plan.toml:4", "control characters"),
        (MINIMAL + 'lib_dirs = ["my libs"]\n', "plan.toml:4", "without spaces"),
        (
            '[package]\nname = "' + "x" * 900 + '"\nversion = "1"\n',
            "plan.toml:2",
            "x…' is not a valid name",
        ),
    ],
)
def test_invalid_plan_is_rejected_with_file_and_line(
    text: str, location: str, expected: str
) -> None:
    message = get_error_message(text)
    assert message.startswith(f"{location}: ")
    assert expected in message


def test_all_problems_are_reported_at_once() -> None:
    with pytest.raises(PlanError) as caught:
        read('[package]\nname = "x y"\nversion = 1\ndeps = ["zlib"]\n')
    problems = caught.value.data["problems"]
    assert isinstance(problems, list)
    assert [problem["line"] for problem in problems] == [2, 3, 4]


@pytest.mark.parametrize(
    "text",
    ['[service.drain]\nwait_s = "5"\n', '[service.health]\ntcp = "127.0.0.1:80"\nsplay_s = "2"\n'],
)
def test_wrong_type_is_not_also_reported_as_out_of_range(text: str) -> None:
    with pytest.raises(PlanError) as caught:
        read(
            f'[package]\norigin = "me"\nname = "x"\nversion = "1"\n[service]\nrun = "true"\n{text}'
        )
    (problem,) = caught.value.data["problems"]  # type: ignore[misc]
    assert "must be a number, not a string" in str(problem)


def test_toml_bomb_is_rejected_before_parsing() -> None:
    """Deep dotted keys, deep nesting and size are bounded before the parser sees them."""
    for bomb in (
        "a" + ".a" * 20_000 + " = 1",
        "a = " + "[" * 100_000,
        "x = '" + "y" * 300_000 + "'",
        "a = " + "9" * 5000,
    ):
        with pytest.raises(InputError):
            read(bomb)


VALUES = (
    st.integers()
    | st.text(max_size=5)
    | st.booleans()
    | st.floats()
    | st.lists(st.text(max_size=5), max_size=2)
)


@given(
    st.fixed_dictionaries(
        {},
        optional=dict.fromkeys(
            [*PLACES, "init", "wait_s", "interval_s", "failures", "http"], VALUES
        ),
    ),
    st.dictionaries(st.text(max_size=8), VALUES, max_size=3),
)
def test_arbitrary_values_yield_a_plan_or_an_input_error(
    known: dict[str, object], other: dict[str, object]
) -> None:
    import tomli_w

    data = {**known, **other}
    service = {**data, "limits": data, "timeouts": data, "drain": data, "health": data}
    text = tomli_w.dumps(
        {
            "package": {**data, "name": "web", "version": "1"},
            "source": [data],
            "service": service,
            "exports": data,
        }
    )
    try:
        name_or_file = read(text).name
    except InputError as error:
        name_or_file = error.thing.partition(":")[0]
    # Either the plan was parsed, or the error's subject is the plan file.
    assert name_or_file in ("web", "plan.toml")


def test_bundle_is_parsed_and_validated() -> None:
    """A bundle lists services that are loaded together. Their start order must have no cycle."""
    plan = read(
        f'{MINIMAL}[bundle.web]\nident = "t/web"\nafter = ["db"]\n[bundle.db]\nident = "t/db"\n'
    )
    assert plan.bundle == {"web": {"ident": "t/web", "after": ["db"]}, "db": {"ident": "t/db"}}
    assert (
        get_error_message(f'{MINIMAL}[bundle.web]\nident = "t/web"\nbind = []\n')
        == "plan.toml:6: unknown key 'bind'; did you mean binds?"
    )
    assert "web after web" in get_error_message(
        f'{MINIMAL}[bundle.web]\nident = "t/web"\nafter = ["web"]\n'
    )
    assert "cannot be a bundle and a service" in get_error_message(
        f'{MINIMAL}[service]\nrun = "x"\n[bundle.web]\nident = "t/web"\n'
    )
    assert "must have 1 to" in get_error_message(f"{MINIMAL}[bundle]\n")


@pytest.mark.parametrize("change", ["\ufeff{}", "{}", "\ufeff{}\n\n"])
def test_bom_crlf_and_padded_values_are_accepted(change: str) -> None:
    """Pasted values often carry stray whitespace."""
    text = change.format(
        '[package]\nname = "web "\nversion = "1\t"\ndeps = ["acme/lib "]\n'
        f'[[source]]\npypi = "flask == 3.1.0 "\nsha256 = "--hash=sha256:{"A" * 64} "\n[[source]]\n'
        'url = " https://example.org/a "\n'
        "[steps]\nbuild = '''\nmake\nmake more\n'''\n[service]\nuser = 'web '\nrun = 'web'\n"
    )
    plan = read_plan(text.replace("\n", "\r\n"), thing="plan.toml")
    assert (plan.name, plan.version, str(plan.deps[0]), plan.steps.build) == (
        "web",
        "1",
        "acme/lib",
        "make\nmake more\n",
    )
    assert [source.pins[0].locator for source in plan.sources] == [
        "flask==3.1.0",
        "https://example.org/a",
    ]
    assert plan.sources[0].pins[0].sha256 == "a" * 64
    assert plan.service is not None
    assert plan.service.user == "web"


@pytest.mark.parametrize(
    ("table", "message"),
    [
        (
            '[environment.set]\nA = "{{pkg.svc_config_path}}/a.json"',
            "run = 'A={{sh pkg.svc_config_path}}/a.json PROGRAM'",
        ),
        ('[environment.push]\nA = "{{ cfg.path }}"', "only $prefix is expanded"),
        ('[[source]]\nurl = "https://example.org/web-$version.tar.gz"', "use the literal value"),
        (
            '[[source]]\nurl = "https://example.org/web-${pkg_version}.tar.gz"',
            "use the literal value",
        ),
        (
            '[service]\nrun = "a"\n[service.ready]\ntcp = "127.0.0.1:$PORT"',
            "write a template such as {{cfg.port}}",
        ),
        (
            '[service]\nrun = "a"\n[service.health]\nhttp = "http://127.0.0.1:${PORT}/"',
            "write a template such as {{cfg.port}}",
        ),
    ],
)
def test_unexpanded_template_or_variable_is_rejected_with_advice(table: str, message: str) -> None:
    """These fields are not expanded, so the program would receive the literal placeholder."""
    with pytest.raises(PlanError) as caught:
        read_plan(f'[package]\nname = "web"\nversion = "1"\n{table}\n', thing="plan.toml")
    assert message in caught.value.cause


def test_go_templates_and_shell_variables_in_commands_are_accepted() -> None:
    text = """
    [package]
    name = "web"
    version = "1"
    [service]
    run = "web"
    [service.ready]
    exec = 'test "$(cat ready)" = "$PORT"'
    [environment.set]
    FORMAT = "{{.Level}} {{json .}}"
    """
    assert read_plan(text, thing="plan.toml").environment == {"FORMAT": "{{.Level}} {{json .}}"}


def test_hook_timeouts_and_restart_after_are_written_to_service_toml() -> None:
    """A timeout of 0 is meaningful and must not be dropped."""
    text = (
        MINIMAL
        + """
    [service]
    run = "web"
    [service.timeouts]
    init = 0
    post-run = 7200.5
    [service.health]
    tcp = "127.0.0.1:80"
    restart_after = 5
    """
    )
    service = read_plan(text, thing="plan.toml").service
    assert service is not None
    tables = loads(render_service_toml(service) or "", thing="service.toml")
    assert tables == {
        "timeouts": {"init": 0.0, "post-run": 7200.5},
        "health": {"tcp": "127.0.0.1:80", "restart_after": 5},
    }
