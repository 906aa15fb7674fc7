"""Run a plan's test suites.

Suites that only check rendered files run without a build. Every other suite gets its own
supervisor, which runs the service and any services that it binds to (depends on). A service that
fails to start is reported as a failed check so that the remaining suites still run.
"""

from __future__ import annotations

import dataclasses
import os
import re
import shlex
import socket
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from msgspec import Struct, field
from msgspec.structs import replace

from builder.build import load
from builder.detect.monorepo.plan_location import find_plan
from builder.execution.options import Options
from builder.execution.process import interruptible
from builder.execution.reporter import Reporter
from builder.plan.folder import PlanPlace
from builder.plan_test.package import get_test_artifact
from builder.plan_test.rendered import check_rendered
from builder.plan_test.suites import (
    Suite,
    keep_render_checks,
    list_test_programs,
    read_shared_checks,
    read_suites,
    select_suites,
)
from builder.plan_test.temporary_root import (
    TemporaryRoot,
    check_service_account,
    lock_temporary_root,
)
from builder.plan_test.temporary_supervisor import (
    CONTROL_SOCKET,
    run_temporary_supervisor,
    stop_leftover_supervisor,
    strip_stead_variables,
    write_stead_wrapper,
)
from builder.steps.check_command import EVALUATION_RELEASE
from hart.checks.collect import CheckEnvironment, collect_exec_facts, run_check
from hart.checks.core.check_file import CheckFile, GivenBind
from hart.checks.core.compare import CheckOutcome, CheckResult, evaluate_check
from hart.checks.core.kinds import Check
from hart.checks.core.rendering import get_dotted_key, render_check
from hart.config.layers import merge
from hart.ident import Ident
from hart.installed.tree import InstalledPackage
from hart.runtime.package_view import PackageView, build_pkg_context
from hart.target import host_target
from hart.toml import loads
from steadlib.errors import ConfigError, NotFoundError, ServiceError, SteadError, UsageError
from steadlib.linux.account import can_switch_user, clean_environment, get_current_account

PROGRAM_TIMEOUT_S: Final = 600.0  # The timeout for one test program.
READY_CHECK: Final = "service ready"
TAIL_LINES: Final = 10  # The number of output lines shown for a failed test program.
PORT_KEY = re.compile(r"(?:.*[_-])?port", re.IGNORECASE)  # Matches "port" or "http_port".


class PlanTestOptions(Struct, frozen=True, kw_only=True):
    """The options of a test run. `package` is an artifact to test instead of building one."""

    suites: tuple[str, ...] = ()
    package: Path | None = None
    render_only: bool = False
    keep: bool = False
    wait_s: float = 120.0


class SuiteReport(Struct, kw_only=True):
    """The results of one suite. `started` is true if the suite had to run the package."""

    name: str
    started: bool
    results: list[CheckResult] = field(default_factory=list)


class PlanTestReport(Struct, kw_only=True):
    """The results of a test run. `kept_root` is the root of the supervisor left running, if any."""

    ident: Ident | None = None
    suites: list[SuiteReport] = field(default_factory=list)
    kept_root: Path | None = None


class ServiceToLoad(Struct, frozen=True):
    """A service to load once the services that it binds to have been loaded."""

    package: Ident
    binds: tuple[str, ...] = ()  # The `--bind` options for `stead svc load`.


def run_plan_test(
    plan_path: Path, test_options: PlanTestOptions, options: Options, reporter: Reporter
) -> Iterator[PlanTestReport]:
    """Run the plan's suites and yield the cumulative report after each one.

    Errors in the plan, its check files or its build are raised rather than reported as results.
    """
    try:
        location = find_plan(plan_path, host_target())
    except NotFoundError as error:
        if test_options.package is not None:
            error.next = (
                "specify the plan directory that contains the tests: "
                f"stead plan test PLAN_DIR --package {test_options.package}"
            )
        raise
    suites = _choose_suites(location, test_options)
    service_suites = [suite for suite in suites if suite.needs_service]
    report = PlanTestReport()
    for suite in suites:
        if not suite.needs_service:
            results = list(run_render_checks(location, suite, options))
            report.suites.append(SuiteReport(name=suite.name, started=False, results=results))
            yield report
    if service_suites:
        with (
            interruptible(),
            lock_temporary_root(options.root, location.application.resolve().name) as temporary,
        ):
            yield from PlanTest(location, test_options, options, reporter, temporary).run(
                service_suites, report
            )


def _choose_suites(location: PlanPlace, test_options: PlanTestOptions) -> list[Suite]:
    """Return the suites to run, and check that they fit the command-line options."""
    suites = select_suites(
        read_suites(location.directory, strict=not location.is_shell), test_options.suites
    )
    if test_options.render_only:
        render_suites = [keep_render_checks(suite) for suite in suites]
        suites = [suite for suite in render_suites if suite.checks]
    service_suites = [suite for suite in suites if suite.needs_service]
    if test_options.keep and len(service_suites) != 1:
        names = ", ".join(suite.name for suite in service_suites)
        cause = (
            f"requires a single suite, but {len(service_suites)} start the service: {names}"
            if service_suites
            else "has no effect: no suite starts the service"
        )
        raise UsageError("--keep", cause, next="choose a suite: --suite NAME")
    if not suites:
        raise NotFoundError(
            str(location.directory / "tests"),
            "has no checks for files in config/ or hooks/",
            next="run stead plan test without --render-only",
        )
    return suites


def run_render_checks(location: PlanPlace, suite: Suite, options: Options) -> Iterator[CheckResult]:
    plan, plan_files, _ = load(
        location, origin="test", release=EVALUATION_RELEASE, target=host_target(), options=options
    )
    binds = {name: get_bind_exports(location, bind, options) for name, bind in suite.binds.items()}
    yield from check_rendered(plan, plan_files, suite, binds, strict=not location.is_shell)


def get_bind_exports(location: PlanPlace, bind: GivenBind, options: Options) -> dict[str, object]:
    """Return the values that a bound service exports to templates, without running it."""
    if bind.address:
        host, _, port = bind.address.rpartition(":")
        return {"ip": host.strip("[]"), "port": int(port), **bind.values}
    bound_plan = find_plan(location.directory / bind.plan, host_target())
    plan, plan_files, _ = load(
        bound_plan, origin="test", release=EVALUATION_RELEASE, target=host_target(), options=options
    )
    config = merge(loads(plan_files.default_toml or "", thing="default.toml"), bind.values)
    return {name: get_dotted_key(config, key) for name, key in plan.exports.items()}


class PlanTest:
    """A test run of one plan in a temporary root."""

    def __init__(
        self,
        location: PlanPlace,
        test_options: PlanTestOptions,
        options: Options,
        reporter: Reporter,
        temporary: TemporaryRoot,
    ) -> None:
        self.location = location
        self.test_options = test_options  # The options of `stead plan test`, such as --keep.
        self.reporter = reporter
        self.temporary_root = temporary
        self.build_options = dataclasses.replace(options, results=temporary.root.path / "results")
        # Installed packages, keyed by plan directory.
        self._packages: dict[Path, InstalledPackage] = {}

    def run(self, suites: list[Suite], report: PlanTestReport) -> Iterator[PlanTestReport]:
        stop_leftover_supervisor(self.temporary_root.root, self.build_options.environ)
        self.temporary_root.clear()
        try:
            package = self.build_and_install(self.location, self.test_options.package)
            report.ident = package.ident
            for suite in suites:
                self.temporary_root.remove_service_state()
                results = list(
                    self.run_service_suite(suite, package)
                    if package.metadata.is_service
                    else self.run_package_suite(suite, package)
                )
                report.suites.append(SuiteReport(name=suite.name, started=True, results=results))
                if (
                    self.test_options.keep
                    and (self.temporary_root.root.sup / CONTROL_SOCKET).exists()
                ):
                    report.kept_root = self.temporary_root.root.path
                yield report
        finally:
            if report.kept_root is None:
                self.temporary_root.clear()

    def build_and_install(
        self, location: PlanPlace, artifact: Path | None = None
    ) -> InstalledPackage:
        """Build and install a plan's package, reusing the result across suites."""
        if location.directory not in self._packages:
            artifact = artifact or get_test_artifact(
                location, self.build_options, self.reporter, self.temporary_root
            )
            self._packages[location.directory] = self.temporary_root.install(
                artifact, self.build_options.keys, self.build_options.environ
            )
        return self._packages[location.directory]

    # Packages with a service.

    def run_service_suite(self, suite: Suite, package: InstalledPackage) -> Iterator[CheckResult]:
        """Run a suite under a new supervisor and yield its results."""
        name = package.ident.name
        try:
            # Remove duplicates, because two binds can refer to the same service.
            services_to_load = dict.fromkeys(
                self.configure_services(
                    self.location, package, suite.config, suite.binds, ancestors=()
                )
            )
            with ExitStack() as stack:
                test_supervisor = stack.enter_context(
                    run_temporary_supervisor(
                        self.temporary_root.root,
                        self.build_options.environ,
                        own_user=self.must_run_as_caller(),
                        keep=self.test_options.keep,
                    )
                )
                for service_to_load in services_to_load:
                    test_supervisor.load(
                        str(service_to_load.package),
                        service_to_load.binds,
                        self.test_options.wait_s,
                    )
                yield from test_supervisor.verify(name, suite.files)
                yield from self.run_test_programs(
                    suite, package, self.temporary_root.root.service(name)
                )
        except (ServiceError, ConfigError, NotFoundError) as error:
            yield CheckResult(
                check=READY_CHECK,
                outcome=CheckOutcome.FAILED,
                expected="state ready",
                found=error.cause,
            )
            for check in suite.checks:
                yield CheckResult(
                    check=check.title,
                    outcome=CheckOutcome.SKIPPED,
                    found="the service is not ready",
                )

    def configure_services(
        self,
        location: PlanPlace,
        package: InstalledPackage,
        config: Mapping[str, object],
        binds: Mapping[str, GivenBind],
        ancestors: tuple[Path, ...],
    ) -> Iterator[ServiceToLoad]:
        """Configure a service and those that it binds to, and yield them in startup order.

        `ancestors` holds the plan directories of the services that bind to this one, directly or
        indirectly. Raise ConfigError if the suite does not define a required bind.
        """
        if location.directory in ancestors:
            raise ConfigError(
                f"binds of {package.ident.name}",
                "form a cycle",
                next="replace one of the binds with a HOST:PORT address",
            )
        bind_options = []
        optional_binds = [name for name in package.metadata.binds_optional if name in binds]
        for name in (*package.metadata.binds, *optional_binds):
            bind = binds.get(name)
            if bind is None:
                raise ConfigError(
                    f"bind {name}",
                    f'is not defined: add {name} = "../PLAN" or "HOST:PORT" to [binds] in '
                    "tests/checks.toml",
                )
            if bind.address:
                relay = self._set_up_relay(f"{package.ident.name}-{name}", bind)
                yield ServiceToLoad(relay)
                bound_service = relay.name
            else:
                bound_plan = find_plan(location.directory / bind.plan, host_target())
                # The bound service gets the configuration and binds that its own tests use.
                shared_checks = (
                    read_shared_checks(bound_plan.directory, strict=not bound_plan.is_shell)
                    or CheckFile()
                )
                bound_package = self.build_and_install(bound_plan)
                yield from self.configure_services(
                    bound_plan,
                    bound_package,
                    merge(shared_checks.config, bind.values),
                    shared_checks.binds,
                    (*ancestors, location.directory),
                )
                bound_service = bound_package.ident.name
            bind_options.append(f"--bind={name}:{bound_service}.default")
        self._configure_with_free_ports(package, config)
        yield ServiceToLoad(package.ident, tuple(bind_options))

    def _set_up_relay(self, name: str, bind: GivenBind) -> Ident:
        """Install a service that stands in for an external server and forwards to its address."""
        relay = self.temporary_root.install_relay(name, bind.address, bind.values)
        # The 1 is a placeholder that is replaced by a free port.
        config = assign_free_ports({"port": 1}, overrides={}, exposed=())
        self.temporary_root.configure(relay.name, config)
        return relay

    def _configure_with_free_ports(
        self, package: InstalledPackage, config: Mapping[str, object]
    ) -> None:
        """Write a service's configuration, with a free port for each port that it leaves unset."""
        defaults = loads(package.metadata.default_config, thing="default.toml")
        exposed_keys = [
            key
            for key in package.metadata.exports.values()
            if get_dotted_key(defaults, key) in package.metadata.exposes
        ]
        self.temporary_root.configure(
            package.ident.name, assign_free_ports(defaults, config, exposed_keys)
        )

    def must_run_as_caller(self) -> bool:
        """Return whether services must run as the caller because a service user is missing."""
        if not can_switch_user():
            return False  # The supervisor already runs services as the caller in this case.
        for package in self._packages.values():
            if missing := check_service_account(package.metadata):
                self.reporter.warning(
                    f"{missing.thing} {missing.cause}, so the services run as "
                    f"{get_current_account().user}; {missing.next}"
                )
                return True
        return False

    # Packages without a service.

    def run_package_suite(self, suite: Suite, package: InstalledPackage) -> Iterator[CheckResult]:
        """Yield a suite's results, running commands in the package's runtime environment."""
        metadata, account = package.metadata, get_current_account()
        config = merge(loads(metadata.default_config, thing="default.toml"), suite.config)
        view = PackageView(
            metadata=metadata,
            path=package.path,
            svc_path=package.path,
            user=account.user,
            group=account.group,
            env={},
        )
        context = {"pkg": build_pkg_context(view), "cfg": config}
        check_environment = self.build_check_environment(package, package.path)
        for check in suite.checks:
            try:
                yield run_check(
                    render_check(
                        check, context, thing="checks.toml", strict=metadata.strict_templates
                    ),
                    check_environment,
                )
            except SteadError as error:
                yield CheckResult(
                    check=check.title,
                    outcome=CheckOutcome.FAILED,
                    expected="valid templates",
                    found=str(error),
                )
        yield from self.run_test_programs(suite, package, package.path)

    def build_check_environment(
        self,
        package: InstalledPackage,
        directory: Path,
        extra_variables: Mapping[str, str] | None = None,
    ) -> CheckEnvironment:
        account = get_current_account()
        inherited = clean_environment(self.build_options.environ, account)
        inherited["PATH"] = (
            f"{write_stead_wrapper(self.temporary_root.root)}:{inherited.get('PATH', os.defpath)}"
        )
        environment = {
            **strip_stead_variables(self.build_options.environ),
            **inherited,
            **self.temporary_root.tree.environment(package, inherited),
            **(extra_variables or {}),
        }
        return CheckEnvironment(directory=directory, env=environment, account=account)

    # Test programs.

    def run_test_programs(
        self, suite: Suite, package: InstalledPackage, directory: Path
    ) -> Iterator[CheckResult]:
        """Run the test programs and yield their results.

        Each program receives the package's ident as its argument and the configuration as
        environment variables.
        """
        user_toml = self.temporary_root.root.user_config(package.ident.name)
        overrides = (
            loads(user_toml.read_bytes(), thing=str(user_toml))
            if user_toml.is_file()
            else suite.config
        )
        config = merge(loads(package.metadata.default_config, thing="default.toml"), overrides)
        variables = {
            "STEAD_ROOT": str(self.temporary_root.root.path),
            "TEST_PKG_IDENT": str(package.ident),
            "TEST_SUITE": suite.name,
            **dict(flatten_config(config, "CFG")),
        }
        check_environment = self.build_check_environment(package, directory, variables)
        for program in list_test_programs(self.location.directory):
            yield _run_test_program(program, package.ident, check_environment)


def _run_test_program(program: Path, ident: Ident, environment: CheckEnvironment) -> CheckResult:
    """Run a test program as an `exec` check. A failure includes the end of its output."""
    check = Check(
        kind="exec",
        name=program.name,
        subject=f"{shlex.quote(str(program))} {ident}",
        expected={"exit_code": 0},
        settings={"timeout_s": PROGRAM_TIMEOUT_S},
    )
    started_at = time.monotonic()
    observations = collect_exec_facts(check, environment)
    # The check's own hint is omitted because the output is shown instead.
    result = evaluate_check(
        check,
        {key: value for key, value in observations.items() if key != "hint"},
        time.monotonic() - started_at,
    )
    details = ""
    if result.outcome is CheckOutcome.FAILED:
        output = str(observations.get("output", ""))
        lines = [line for line in output.splitlines() if line.strip()]
        details = "\n".join([result.found, *lines[-TAIL_LINES:]])
    return replace(result, check=f"program {program.name}", found=details)


def flatten_config(config: Mapping[str, object], prefix: str) -> Iterator[tuple[str, str]]:
    """Flatten a configuration into environment variables, skipping lists.

    For example, `http.port = 80` becomes CFG_HTTP_PORT=80.
    """
    for key, value in config.items():
        suffix = re.sub(r"[^A-Za-z0-9]", "_", key.upper())
        name = f"{prefix}_{suffix}"
        if isinstance(value, Mapping):
            yield from flatten_config(value, name)
        elif not isinstance(value, list):
            yield name, str(value).lower() if isinstance(value, bool) else str(value)


# Services under test are assigned free ports so that they do not conflict with other services.


def find_port_keys(
    config: Mapping[str, object], exposed: Sequence[str], prefix: tuple[str, ...] = ()
) -> Iterator[tuple[str, ...]]:
    """Yield the key paths of the port settings in a default configuration.

    A setting counts as a port if it is exposed or has a name such as `port` or `http_port`.
    """
    for name, value in config.items():
        path = (*prefix, name)
        if isinstance(value, Mapping):
            yield from find_port_keys(value, exposed, path)
        elif (
            type(value) is int
            and 0 < value < 65536
            and (PORT_KEY.fullmatch(name) or ".".join(path) in exposed)
        ):
            yield path


def assign_free_ports(
    default: Mapping[str, object], overrides: Mapping[str, object], exposed: Sequence[str]
) -> dict[str, object]:
    """Return the configuration overrides with a free port for each port that they omit."""
    config = dict(overrides)
    # Keep all sockets bound until the end so that each setting gets a different port.
    with ExitStack() as stack:
        for path in find_port_keys(default, exposed):
            if not has_key_path(overrides, path):
                probe = stack.enter_context(socket.socket())
                probe.bind(("127.0.0.1", 0))
                value: Any = probe.getsockname()[1]
                for name in reversed(path):
                    value = {name: value}
                config = merge(config, value)
    return config


def has_key_path(config: Any, path: Sequence[str]) -> bool:
    for name in path:
        if not isinstance(config, Mapping) or name not in config:
            return False
        config = config[name]
    return True
