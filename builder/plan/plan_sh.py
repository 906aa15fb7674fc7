"""Convert the variables of a plan.sh to a Plan.

The variables have the same names, defaults and meanings as in Habitat. Each error names the
offending variable. See plan_sh_steps.py for running the plan.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from builder.plan.conda_dependency import CondaDependency, parse_dependencies
from builder.plan.model import SIGNALS, Plan, Problem, Service, cross_check
from builder.plan.plan_toml import plan_error, read_service_toml
from builder.plan.source import SHA256, Source, pin_of_address
from hart.ident import NAME, ORIGIN, VERSION, Ident
from steadlib.errors import FormatError

# A placeholder until pkg_version() has computed the version.
UNSET_VERSION = "0.version-not-set-yet"
# Matches a character that cannot occur in a user or group name.
NO_ACCOUNT = re.compile(r"[\s\x00-\x1f\x7f:/]")
# Maps each associative array to the name by which error messages refer to it.
MAPS = {
    "pkg_exports": "pkg_exports",
    "pkg_binds": "pkg_binds",
    "pkg_binds_optional": "pkg_binds_optional",
    "_stead_runtime": "set_runtime_env",
    "_stead_pushed": "push_runtime_env",
}
CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")  # Matches a control character other than a tab.
# Matches what a package path must not have: a control character, a colon or a ".." component.
OUTSIDE = re.compile(r"[\x00-\x1f\x7f:]|(?:\A|/)\.\.(?:/|\Z)")


@dataclass(frozen=True, slots=True)
class Variables:
    """The strings, arrays, associative arrays and functions of a plan.sh."""

    scalars: dict[str, str] = field(default_factory=dict)
    arrays: dict[str, tuple[str, ...]] = field(default_factory=dict)
    maps: dict[str, dict[str, str]] = field(default_factory=dict)
    functions: frozenset[str] = frozenset()

    def text(self, name: str) -> str:
        return self.scalars.get(name, "").strip()

    def words(self, name: str) -> tuple[str, ...]:
        return tuple(word.strip() for word in self.arrays.get(name, ()) if word.strip())

    def map(self, name: str) -> dict[str, str]:
        return dict(sorted(self.maps.get(name, {}).items()))


def parse_variables(fields: Sequence[str]) -> Variables:
    """Parse a flat sequence of (kind, name, count, *values) records.

    Raise FormatError if a record is invalid.
    """
    scalars: dict[str, str] = {}
    arrays: dict[str, tuple[str, ...]] = {}
    maps: dict[str, dict[str, str]] = {}
    functions: set[str] = set()
    position = 0
    while position < len(fields):
        if position + 3 > len(fields) or not fields[position + 2].isdigit():
            raise FormatError("plan.sh", "cannot read the plan's variables")
        kind = fields[position]
        name = fields[position + 1]
        count = int(fields[position + 2])
        values = tuple(fields[position + 3 : position + 3 + count])
        position += 3 + count
        match kind:
            case "scalar":
                scalars[name] = values[0] if values else ""
            case "array":
                arrays[name] = values
            case "map":
                maps[name] = dict(zip(values[::2], values[1::2], strict=False))
            case "function":
                functions.add(name)
            case _:
                raise FormatError(
                    "plan.sh", f"cannot read the plan's variables: unknown record type {kind!r}"
                )
    return Variables(scalars, arrays, maps, frozenset(functions))


def plan_of(
    variables: Variables, *, has_run_hook: bool, thing: str, beside: str | None = None
) -> Plan:
    """Build a Plan from the variables, or raise a PlanError that lists all problems.

    `thing` is the file name to use in error messages. `beside` is the text of the service.toml file
    in the plan directory, if there is one.
    """
    text = variables.text
    origin = text("pkg_origin")
    name = text("pkg_name")
    version = text("pkg_version")
    if version.startswith("_"):  # This is a placeholder that the plan replaces during the build.
        version = UNSET_VERSION
    problems = _check_scalars(variables, origin=origin, name=name, version=version)
    problems += unfit(variables)  # Values that the package's metadata files cannot hold.
    deps, conda_deps = _read_dependencies(variables, "pkg_deps", problems)
    build_deps, conda_build_deps = _read_dependencies(variables, "pkg_build_deps", problems)
    # A scaffolding is a Habitat package that provides default build steps for a language.
    scaffolding = idents(
        [text("pkg_scaffolding")] if text("pkg_scaffolding") else [], "pkg_scaffolding", problems
    )
    plan = Plan(
        origin=origin or None,
        # The placeholders let parsing continue, so that all problems are reported together.
        name=name or "unnamed",
        version=version or "0",
        description=text("pkg_description"),
        license=variables.words("pkg_license"),
        upstream_url=text("pkg_upstream_url"),
        maintainer=text("pkg_maintainer"),
        deps=deps,
        build_deps=tuple(dict.fromkeys((*scaffolding, *build_deps))),
        conda_deps=conda_deps,
        conda_build_deps=conda_build_deps,
        refresh_channel=text("HAB_REFRESH_CHANNEL"),
        bin_dirs=variables.words("pkg_bin_dirs"),
        lib_dirs=variables.words("pkg_lib_dirs"),
        include_dirs=variables.words("pkg_include_dirs"),
        pconfig_dirs=variables.words("pkg_pconfig_dirs") or None,
        interpreters=variables.words("pkg_interpreters"),
        sources=source_of(variables),
        service=service_of(variables, beside) if has_run_hook or text("pkg_svc_run") else None,
        exports=variables.map("pkg_exports"),
        exposes=exposes_of(variables),
        binds={key: tuple(value.split()) for key, value in variables.map("pkg_binds").items()},
        binds_optional={
            key: tuple(value.split()) for key, value in variables.map("pkg_binds_optional").items()
        },
        # Stead's versions of set_runtime_env and push_runtime_env fill these two arrays.
        environment=variables.map("_stead_runtime"),
        environment_push=variables.map("_stead_pushed"),
    )
    problems += cross_check(plan)
    if problems:
        line_number = None  # The line on which a variable was set is unknown.
        raise plan_error(
            thing,
            [
                (line_number, f"{'.'.join(map(str, problem.key))} {problem.message}")
                for problem in problems
            ],
        )
    return plan


def _check_scalars(variables: Variables, *, origin: str, name: str, version: str) -> list[Problem]:
    """Validate the package's type, its identity and its shutdown settings."""
    problems: list[Problem] = []

    def require(condition: bool, variable: str, message: str) -> None:
        if not condition:
            problems.append(Problem((variable,), message))

    package_type = variables.text("pkg_type")
    require(not package_type, "pkg_type", f"{package_type!r} is not supported")
    require(bool(name), "pkg_name", "is not set")
    require(not name or NAME.fullmatch(name) is not None, "pkg_name", f"{name!r} is not valid")
    require(
        not origin or ORIGIN.fullmatch(origin) is not None, "pkg_origin", f"{origin!r} is not valid"
    )
    require(bool(version), "pkg_version", "is not set, and no pkg_version function is defined")
    require(
        not version or VERSION.fullmatch(version) is not None,
        "pkg_version",
        f"{version!r} is not valid",
    )
    signal = variables.text("pkg_shutdown_signal").upper()
    require(
        not signal or signal in SIGNALS,
        "pkg_shutdown_signal",
        f"{signal!r} is not one of {' '.join(SIGNALS)}",
    )
    timeout = variables.text("pkg_shutdown_timeout_sec")
    require(
        not timeout or (timeout.isascii() and timeout.isdigit()),
        "pkg_shutdown_timeout_sec",
        f"{timeout!r} is not a number of seconds",
    )
    return problems


def service_of(variables: Variables, beside: str | None) -> Service:
    """Combine `beside`, the text of service.toml, with the service settings from plan.sh."""
    text = variables.text
    timeout = text("pkg_shutdown_timeout_sec")
    return replace(
        Service() if beside is None else read_service_toml(beside, thing="service.toml"),
        user=text("pkg_svc_user") or "hab",
        group=text("pkg_svc_group") or "hab",
        stop_signal=text("pkg_shutdown_signal").upper() or None,
        stop_timeout_s=int(timeout) if timeout.isdecimal() else None,
    )


def unfit(variables: Variables) -> list[Problem]:
    """Report values that can't be stored in a metadata file, and paths outside the package."""
    problems = [
        Problem((name,), f"{word!r} is not a path under the package prefix")
        for name in (
            "pkg_bin_dirs",
            "pkg_lib_dirs",
            "pkg_include_dirs",
            "pkg_pconfig_dirs",
            "pkg_interpreters",
        )
        for word in variables.words(name)
        if OUTSIDE.search(word)
    ]
    problems += [
        Problem(
            (display_name,), f"[{key!r}]={value!r} contains a line break, or its key contains ="
        )
        for name, display_name in MAPS.items()
        for key, value in variables.map(name).items()
        if not key or "=" in key or CONTROL.search(key) or CONTROL.search(value)
    ]
    problems += [
        Problem((name,), f"{variables.text(name)!r} is not a valid user or group name")
        for name in ("pkg_svc_user", "pkg_svc_group")
        if NO_ACCOUNT.search(variables.text(name))
    ]
    return problems


def _read_dependencies(
    variables: Variables, key: str, problems: list[Problem]
) -> tuple[tuple[Ident, ...], tuple[CondaDependency, ...]]:
    return parse_dependencies(
        dict.fromkeys(word.strip() for word in variables.words(key)),
        lambda word, error: problems.append(Problem((key,), f"{word!r} {error.cause}")),
    )


def idents(words: Sequence[str], key: str, problems: list[Problem]) -> tuple[Ident, ...]:
    """Parse package identifiers, appending to `problems` for each invalid one."""
    parsed = []
    for word in words:
        try:
            parsed.append(Ident.parse(word))
        except FormatError as error:
            problems.append(Problem((key,), f"{word!r} {error.cause}"))
    return tuple(dict.fromkeys(parsed))


def exposes_of(variables: Variables) -> tuple[str, ...]:
    """Return the names in pkg_exposes, omitting any that a scaffolding has yet to export."""
    names = variables.words("pkg_exposes")
    if variables.text("pkg_scaffolding") and not variables.text("_stead_scaffolded"):
        return tuple(name for name in names if name in variables.map("pkg_exports"))
    return names


def source_of(variables: Variables) -> tuple[Source, ...]:
    """Convert pkg_source to a Source for the manifest.

    Plans that download the source themselves may set pkg_shasum to arbitrary text, which is
    ignored.
    """
    shasum = variables.text("pkg_shasum").lower()
    url = variables.text("pkg_source")
    if not url or "://" not in url:
        return ()
    pin = pin_of_address(url, shasum if SHA256.fullmatch(shasum) else None)
    return (Source(pins=(pin,), filename=variables.text("pkg_filename") or None),)
