"""Tests for converting the Bash variables of a Habitat plan.sh into a `Plan`.

`thing=` names the input in error messages.
"""

from __future__ import annotations

import pytest

from builder.plan.model import Plan
from builder.plan.plan_sh import UNSET_VERSION, Variables, parse_variables, plan_of
from hart.ident import Ident
from steadlib.errors import FormatError, PlanError

REQUIRED_VARIABLES = {
    "pkg_name": "web",
    "pkg_origin": "acme",
    "pkg_version": "1.0",
    "pkg_svc_user": "hab",
    "pkg_svc_group": "hab",
}


def make_plan(variables: Variables, *, run: bool = False) -> Plan:
    return plan_of(variables, has_run_hook=run, thing="plan.sh")


def test_variable_dump_is_parsed() -> None:
    """Each record consists of a kind, a name, a count and that many arbitrary values."""
    fields = [
        "scalar",
        "pkg_name",
        "1",
        "web\nx",
        "array",
        "pkg_deps",
        "2",
        "a/b",
        "",
        "map",
        "pkg_exports",
        "4",
        "k",
        "v",
        "a",
        "b",
    ]
    variables = parse_variables([*fields, "function", "do_check", "0"])
    assert variables.scalars == {"pkg_name": "web\nx"}
    # Empty array items are dropped, and map keys are sorted.
    assert variables.words("pkg_deps") == ("a/b",)
    assert list(variables.map("pkg_exports")) == ["a", "k"]
    assert "do_check" in variables.functions


@pytest.mark.parametrize("fields", [["scalar"], ["scalar", "x", "many"], ["thing", "x", "0"]])
def test_malformed_variable_dump_raises_format_error(fields: list[str]) -> None:
    with pytest.raises(FormatError):
        parse_variables(fields)


def test_habitats_variables_become_a_plan() -> None:
    plan = make_plan(
        Variables(
            REQUIRED_VARIABLES
            | {
                "pkg_shutdown_signal": "term",
                "pkg_shutdown_timeout_sec": "12",
                "pkg_svc_run": "web -x",
            },
            {
                "pkg_deps": ("core/glibc", "core/zlib/1.2"),
                "pkg_bin_dirs": ("bin",),
                "pkg_exposes": ("http",),
            },
            {
                "pkg_exports": {"http": "port"},
                "pkg_binds": {"db": "port host"},
                # This internal map holds the values from the plan's `set_runtime_env` calls.
                "_stead_runtime": {"A": "1"},
            },
        )
    )
    assert plan.deps == (Ident("core", "glibc"), Ident("core", "zlib", "1.2"))
    assert plan.binds == {"db": ("port", "host")}
    assert plan.lib_dirs == ()
    assert plan.service is not None
    assert (plan.service.stop_signal, plan.service.stop_timeout_s, plan.service.user) == (
        "TERM",
        12,
        "hab",
    )
    assert plan.environment == {"A": "1"}


def test_placeholder_checksum_is_ignored() -> None:
    """Plans that override do_download often set such a placeholder."""
    source = REQUIRED_VARIABLES | {"pkg_source": "https://e.org/x.tgz"}
    assert (
        make_plan(Variables(source | {"pkg_shasum": "noshasum"})).sources[0].pins[0].sha256 is None
    )
    assert (
        make_plan(Variables(source | {"pkg_shasum": "AB" * 32})).sources[0].pins[0].sha256
        == "ab" * 32
    )


def test_a_run_hook_alone_makes_a_service() -> None:
    assert make_plan(Variables(REQUIRED_VARIABLES)).service is None
    assert make_plan(Variables(REQUIRED_VARIABLES), run=True).service is not None


def test_scaffolding_is_a_build_dependency_and_may_add_exports() -> None:
    """A scaffolding is a reusable build library. Exports are validated once it has been loaded."""
    scalars = REQUIRED_VARIABLES | {"pkg_scaffolding": "core/scaffolding-node"}
    arrays = {"pkg_build_deps": ("core/git", "core/scaffolding-node"), "pkg_exposes": ("port",)}
    plan = make_plan(Variables(scalars, arrays))
    assert (plan.build_deps, plan.exposes) == (
        (Ident("core", "scaffolding-node"), Ident("core", "git")),
        (),
    )
    # This internal variable records that the scaffolding has been loaded.
    loaded = scalars | {"_stead_scaffolded": "yes"}
    assert make_plan(Variables(loaded, arrays, {"pkg_exports": {"port": "app.port"}})).exposes == (
        "port",
    )
    with pytest.raises(PlanError, match="'port' is not one of the exports"):
        make_plan(Variables(loaded, arrays))


def test_a_version_that_begins_with_an_underscore_is_a_placeholder() -> None:
    """Habitat plans use a placeholder until they have read the version from the source."""
    assert (
        make_plan(
            Variables(REQUIRED_VARIABLES | {"pkg_version": "_set_from_downloaded_tar_file_"})
        ).version
        == UNSET_VERSION
    )


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"pkg_name": ""}, "pkg_name is not set"),
        ({"pkg_name": "a b"}, "pkg_name 'a b' is not valid"),
        ({"pkg_version": ""}, "pkg_version is not set"),
        ({"pkg_origin": "Acme"}, "pkg_origin 'Acme' is not valid"),
        ({"pkg_type": "composite"}, "not supported"),
        ({"pkg_scaffolding": "scaffolding-go"}, "pkg_scaffolding 'scaffolding-go' has no origin"),
        ({"pkg_shutdown_signal": "BOO"}, "is not one of"),
        ({"pkg_shutdown_timeout_sec": "soon"}, "not a number of seconds"),
        ({"pkg_shutdown_timeout_sec": "²", "pkg_svc_run": "web"}, "not a number of seconds"),
    ],
)
def test_invalid_variable_is_reported(change: dict[str, str], message: str) -> None:
    with pytest.raises(PlanError) as caught:
        make_plan(Variables(REQUIRED_VARIABLES | change))
    assert message in caught.value.cause


@pytest.mark.parametrize(
    ("arrays", "maps", "message"),
    [
        (
            {"pkg_bin_dirs": ("../../other/bin",)},
            {},
            "pkg_bin_dirs '../../other/bin' is not a path under the package prefix",
        ),
        ({"pkg_lib_dirs": ("a:b",)}, {}, "pkg_lib_dirs 'a:b'"),
        ({"pkg_interpreters": ("bin/a\nb",)}, {}, "pkg_interpreters 'bin/a\\nb'"),
        (
            {},
            {"pkg_exports": {"port": "a\nb"}},
            "pkg_exports ['port']='a\\nb' contains a line break",
        ),
        ({}, {"pkg_binds": {"a=b": "port"}}, "pkg_binds ['a=b']"),
        ({}, {"_stead_runtime": {"A": "x\nPATH=/evil"}}, "set_runtime_env"),
    ],
)
def test_values_that_would_corrupt_metadata_files_are_rejected(
    arrays: dict[str, tuple[str, ...]], maps: dict[str, dict[str, str]], message: str
) -> None:
    with pytest.raises(PlanError) as caught:
        make_plan(Variables(REQUIRED_VARIABLES, arrays, maps))
    assert message in caught.value.cause
    assert make_plan(
        Variables(
            REQUIRED_VARIABLES,
            # These similar values are harmless, and are accepted.
            {"pkg_bin_dirs": ("/bin", "lib/..a")},
            {"pkg_binds": {"db": "port\thost"}},
        )
    ).bin_dirs == (
        "/bin",
        "lib/..a",
    )


@pytest.mark.parametrize("name", ["pkg_svc_user", "pkg_svc_group"])
def test_user_and_group_names_must_not_contain_whitespace(name: str) -> None:
    """The name is written to a metadata file and passed to chown."""
    with pytest.raises(PlanError, match=rf"{name} .* is not a valid user or group name"):
        make_plan(Variables(REQUIRED_VARIABLES | {name: "a\tb"}))


def test_service_toml_adds_probes_and_timeouts() -> None:
    """The file is validated like plan.toml, and may not override the settings of plan.sh."""
    variables = Variables(scalars={"pkg_name": "web", "pkg_version": "1", "pkg_svc_user": "www"})
    service_toml = '[ready]\ntcp = "127.0.0.1:80"\n[timeouts]\ninit = 0\n'
    # `beside` is the text of the service.toml file next to plan.sh.
    service = plan_of(variables, has_run_hook=True, thing="plan.sh", beside=service_toml).service
    assert service is not None
    assert service.ready is not None
    assert (service.user, service.ready.target, service.timeouts) == (
        "www",
        "127.0.0.1:80",
        {"init": 0.0},
    )
    for invalid_toml, message in (
        ("[redy]\n", "did you mean 'ready'"),
        ("user = 'a'\n", "pkg_svc_user"),
        ("a = \n", "service.toml:1"),
    ):
        with pytest.raises(PlanError, match=message):
            plan_of(variables, has_run_hook=True, thing="plan.sh", beside=invalid_toml)
