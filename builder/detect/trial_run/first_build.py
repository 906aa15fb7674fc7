"""Correct a plan from `stead plan init` during its first build, based on a trial run.

A trial run starts the newly built program in a sandbox and observes its port, its HTTP responses
and the files that it writes.

Only plans whose first line is the marker comment that `plan init` writes are examined. A plan is
rewritten only if the user hasn't edited it. Otherwise, the observations are just printed.

The result of the trial run is reused until the plan's text changes. Corrections never affect the
steps or sources, so the current build can continue.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Final

from builder.build_state import Session
from builder.detect.application import Port, TrialResult
from builder.detect.compose_selection import Selection
from builder.detect.configuration.variables import find_variables
from builder.detect.docker_and_procfile.hints import read_env_example
from builder.detect.file_names import SOURCE_SUFFIXES
from builder.detect.folder_plan import generate_plan
from builder.detect.monorepo.former_plan import FormerPlan
from builder.detect.plan_text import GeneratedPlan
from builder.detect.reader import read_snapshot
from builder.detect.trial_run.core import port_trials
from builder.detect.trial_run.core.conclusions import (
    Facts,
    choose_health_path,
    choose_main_port,
    compare_with_host,
    diagnose_failure,
    diagnose_missing_port,
    filter_data_paths,
    find_concurrency_problem,
    find_missing_variable,
    guess_health_path,
    is_error,
    may_need_host_software,
    may_try_other_start,
    should_try_other_port_settings,
)
from builder.detect.trial_run.core.port_trials import SECOND_INSTANCE_PORT, TRIAL_PORT
from builder.detect.trial_run.start import SecondInstanceSettings, run_trial
from builder.execution.faults import Fault
from builder.execution.reporter import Tee
from builder.plan.data_links import link_data
from builder.plan.folder import read_folder, read_text
from builder.plan.hooks import prepare_for_packaging
from builder.plan.marker import MARKER, uses_host_runtime
from builder.plan.model import Plan
from builder.plan.plan_toml import read_plan
from builder.source.folder import compute_digest
from hart.target import host_target
from hart.toml import loads
from steadlib.errors import InputError, PlanError, StorageError, with_next
from steadlib.files import translate_os_errors, write_atomic

LISTEN_TIMEOUT_S: Final = 45.0  # Long enough for a server to start listening on a busy machine.
# The cache format version. Increase it when trial runs start to collect more information.
CACHE_FORMAT: Final = 9
DEFAULTS_FILE: Final = "default.toml"
# A dummy value for required variables that is long enough to serve as a key.
DUMMY_VALUE: Final = "0123456789abcdef" * 4
# The maximum number of missing variables to discover. Each one takes another run.
MISSING_VARIABLES_MAX: Final = 4
# The number of attempts for a program that may just be slow, e.g. on a busy machine.
SLOW_ATTEMPTS_MAX: Final = 3
START_GUESSES_MAX: Final = 4  # Each guess for the start command takes its own trial runs.
RUN_DURATION_S: Final = 4.0  # How long to run a program that isn't expected to open a port.


def correct_plan_from_trial(session: Session) -> Session:
    """Return the session with its plan corrected to match the program's observed behavior."""
    marker = MARKER.match(session.plan_text)
    if marker is None:
        return session
    if session.sandbox is None:
        session.reporter.note("skipping the trial run of the application, which needs the sandbox")
        return session
    if session.plan.service is None or session.target != host_target() or session.options.chosen:
        return session
    # The sandbox can't reproduce the behavior of a service that runs as root.
    if session.plan.service.user == "root":
        return session
    application = session.plan_location.application / (marker["member"] or "")
    regenerate = partial(
        generate_plan,
        application,
        origin=read_plan(session.plan_text, thing="plan.toml").origin,
        existing_plan=FormerPlan.from_plan(session.plan),
        kind=marker["kind"],
        process=marker["process"],
        own_runtime=not marker["host"],  # The marker records `plan init --host-runtime`.
        excluded_dirs=session.options.output_dirs,
        context=session.fetch_context,
        recorded=Selection.from_plan(session.plan_text),
    )
    is_new_result = TrialCache(session).result is None
    result = get_trial_result(session, application, regenerate)
    warn_about_failure(session, result)
    # A failure still improves the plan if it reveals a required variable or backing service.
    if result.problem and not (result.needs or result.refused or result.temporary_databases):
        return session
    if error_status := result.unwell:
        session.reporter.warning(
            f"{session.plan.name} runs, but {result.health} returns {error_status}: "
            "a dependency is probably unavailable"
        )
    # Generate the plan twice, without and with the trial result. If the first of these differs from
    # the files on disk, the user has edited them.
    original = regenerate()
    improved = regenerate(trial_result=result, guess_index=result.guess_index)
    if original is None or improved is None:
        return session
    for finding in improved.findings:
        if finding.seen and is_new_result:  # Report only what this build has observed.
            session.reporter.note(str(finding))
    is_edited = not is_unedited(original, session.plan_location.directory)
    check_data_is_kept(session, result, is_edited=is_edited)
    if is_edited:
        session.reporter.note(
            f"not updating {session.plan_location.file}: it was edited or generated by another "
            "version of Stead"
        )
        return session
    return apply_corrections(session, original, improved)


def check_data_is_kept(session: Session, result: TrialResult, *, is_edited: bool) -> None:
    """Raise PlanError if the program keeps a database in /tmp.

    An edited or older plan only gets a warning, because its hosts may configure another path.
    So does a plan whose trial fails, since it stays uncorrected and may already be deployed.
    """
    if not result.temporary_databases:
        return
    error = PlanError(
        session.plan.name,
        f"stores data in {', '.join(result.temporary_databases)}, which is lost at a reboot and "
        "is not backed up",
        next=(
            f"{advise_plan_init(session)}give the program a path in "
            "{{pkg.svc_data_path}} in [service] run; if the data is disposable, delete the first "
            "line of plan.toml"
        ),
        paths=list(result.temporary_databases),
    )
    if not is_edited and not result.problem:
        raise error
    session.reporter.fault(Fault.TEMPORARY_DATA, with_next(error))


def get_trial_result(
    session: Session, application: Path, regenerate: Callable[..., GeneratedPlan | None]
) -> TrialResult:
    """Return the cached result, or perform the trial run and cache its result."""
    cache = TrialCache(session)
    result = cache.result
    if result is None:
        with session.step("start") as log:
            result, output = try_plan(session, application, log)
            if result.problem:
                with suppress(InputError):  # An edited plan may have outlived its detection.
                    result = try_other_starts(session, application, log, regenerate, result)
        if result.problem and not result.refused:
            session.reporter.show_output_ends(output, log.log.path)
        cache.store(result)
    return result


def try_plan(session: Session, application: Path, log: Tee) -> tuple[TrialResult, str]:
    """Return the result and the output of the plan's command, on the base system if possible."""
    is_on_host = uses_host_runtime(session.plan_text)
    trial = Trial(session, application, uses_host_software=is_on_host)
    result = trial.run(log)
    if not is_on_host and may_need_host_software(result):
        trial = Trial(session, application, uses_host_software=True)
        result = compare_with_host(result, trial.run(log))
    return result, trial.output


def try_other_starts(
    session: Session,
    application: Path,
    log: Tee,
    regenerate: Callable[..., GeneratedPlan | None],
    failure: TrialResult,
) -> TrialResult:
    """Return the result of the first other guess that serves, or else the original failure."""
    previous, result = regenerate(), failure
    if previous is None or not is_unedited(previous, session.plan_location.directory):
        return failure
    original_defaults = previous.files.get(DEFAULTS_FILE)
    for index in range(1, START_GUESSES_MAX):
        guess = regenerate(guess_index=index)
        if guess is None or guess == previous or guess.files.keys() != previous.files.keys():
            break
        if not may_try_other_start(
            result, is_same_file=guess.start_source == previous.start_source
        ):
            break
        candidate = adopt_plan(session, guess)
        if get_package_layout(candidate.plan) != get_package_layout(session.plan):
            break
        if session.plan_files.default_toml == original_defaults:
            files = replace(candidate.plan_files, default_toml=guess.files[DEFAULTS_FILE])
            candidate = replace(candidate, plan_files=files)
        result, _ = try_plan(candidate, application, log)
        if result.listens and not result.unwell:
            # After a change to the code, the index may select a different command.
            return replace(result, guess_index=index, depends_on_code=True)
        previous = guess
    return failure


def get_package_layout(plan: Plan) -> tuple[object, ...]:
    """Return the settings that have already shaped the package when a trial run starts."""
    return plan.steps, plan.build, plan.service.data if plan.service else ()


def adopt_plan(session: Session, generated: GeneratedPlan) -> Session:
    """Return a session with the generated plan.toml and the other plan files from disk."""
    text = generated.files["plan.toml"]
    plan = replace(read_plan(text, thing="plan.toml"), origin=session.plan.origin)
    files = read_folder(session.plan_location.directory, schema_file=plan.schema_file)
    return replace(
        session, plan=plan, plan_text=text, plan_files=prepare_for_packaging(plan, files)
    )


def describe_result(result: TrialResult) -> str:
    """Return the last line of the trial's log, which also appears as the build's progress."""
    if result.problem:
        return f"the program {result.problem}"
    if result.listens:
        return f"the program listens after {result.after_s:.1f} s"
    return "the program opens no port"


def warn_about_failure(session: Session, result: TrialResult) -> None:
    """Print a warning if the program didn't run, with advice on how to fix it."""
    if result.base_problem:
        session.reporter.warning(
            f"{session.plan.name} needs software of this machine that other hosts may lack: with "
            f"only the base system, it {result.base_problem}; next: {advise_plan_init(session)}"
            "add the missing software to deps, or install it on every host"
        )
    if missing_variables := [name for name in result.needs if not session.options.provides(name)]:
        session.reporter.warning(
            f"{session.plan.name} exits without {', '.join(missing_variables)}; next: "
            f"set the values {describe_where_to_set(session)}"
        )
    elif result.problem and not result.needs:
        session.reporter.warning(
            f"in a trial run, {session.plan.name} {result.problem}; next: "
            f"{advise_plan_init(session)}{result.advice}"
        )


def describe_where_to_set(session: Session) -> str:
    """Describe where the user can set configuration values.

    A build without a plan has no default.toml to edit.
    """
    if session.plan_location.detected:  # The plan was generated for this build only.
        return "when svc load prompts for them"
    return "in default.toml, or when svc load prompts for them"


def advise_plan_init(session: Session) -> str:
    """Return advice to run `stead plan init` first if there is no plan file to edit."""
    return "stead plan init, then " if session.plan_location.detected else ""


def is_unedited(generated: GeneratedPlan, directory: Path) -> bool:
    """Return whether all files except default.toml still match what `plan init` generated."""
    try:
        return all(
            (directory / path).read_text("utf-8") == text
            for path, text in generated.files.items()
            if path != DEFAULTS_FILE
        )
    except OSError, UnicodeDecodeError:
        return False


def add_port_setting(edited: str, improved: str) -> str:
    """Add the detected port to an edited default.toml if it doesn't set one."""
    port = loads(improved, thing=DEFAULTS_FILE).get("port")
    if port is None or "port" in loads(edited, thing=DEFAULTS_FILE):
        return edited
    return f"port = {port}\n{edited}"


def apply_corrections(
    session: Session, original: GeneratedPlan, improved: GeneratedPlan
) -> Session:
    """Write the improved plan to disk and return a session that uses it."""
    plan = read_plan(improved.files["plan.toml"], thing=str(session.plan_location.file))
    if (plan.steps, plan.build) != (session.plan.steps, session.plan.build):
        return session
    directory = session.plan_location.directory
    try:
        with session.inputs.updating_after_correction():
            for path, content in improved.files.items():
                current = read_text(directory / path)
                is_edited_defaults = path == DEFAULTS_FILE and current != original.files[path]
                updated = add_port_setting(current, content) if is_edited_defaults else content
                if current != updated:
                    write_atomic(
                        directory / path,
                        updated.encode(),
                        mode=(directory / path).stat().st_mode & 0o777,
                    )
    except StorageError as error:  # The directory may be read-only, as it is in some CI systems.
        session.reporter.warning(f"cannot update the plan: {error}")
        return session
    return adopt_plan(session, improved)


class Trial:
    """A series of trial runs that determines how to set a program's port."""

    def __init__(self, session: Session, application: Path, *, uses_host_software: bool) -> None:
        self.session = session
        self.uses_host_software = uses_host_software
        # Create the symlinks into the data directory, as the finished package will have them.
        if session.plan.service is not None:
            link_data(
                session.host_paths.out,
                session.plan.service.data,
                session.root.service(session.plan.name),
            )
        self.required_variables: list[str] = []
        self.temporary_databases: set[str] = set()
        self.output = ""  # The output of the latest run with the plan's own command.
        self.subcommand = ""  # A subcommand that the start command lacks, such as "serve".
        # This is a symlink if the package contains an entire workspace.
        app = session.host_paths.out / "app"
        code_dir = app.readlink() if app.is_symlink() else "app"
        self.code_dir = f"{code_dir}/"  # The code directory's path within the package.
        self.config = loads(session.plan_files.default_toml or "", thing="default.toml")
        snapshot = read_snapshot(application, without=session.options.output_dirs)
        self.source_texts = [text for _path, text in snapshot.iter_sources(*SOURCE_SUFFIXES)]
        self.variable_names = [
            variable.name for variable in find_variables(snapshot, *SOURCE_SUFFIXES)
        ]
        self.variable_names += read_env_example(snapshot)[1].values
        ready = session.plan.service.ready if session.plan.service else None
        self.guessed_health_path = guess_health_path(self.source_texts)
        if ready is not None and ready.kind == "http":
            # In the URL template, the path follows {{cfg.port}}.
            self.guessed_health_path = str(ready.target).rpartition("}}")[2]

    def run(self, log: Tee) -> TrialResult:
        result = replace(
            self.observe(),
            needs=tuple(self.required_variables),
            temporary_databases=tuple(sorted(self.temporary_databases)),
        )
        log.line(f"{self.output}\n{describe_result(result)}")
        return result

    def start(
        self,
        port: int | None,
        environ: Mapping[str, str] | None = None,
        option: str = "",
        second: SecondInstanceSettings | None = None,
    ) -> Facts:
        """Run the program and return the raw observations.

        If `port` is None, the configuration keeps its default. If the program exits because a
        variable is missing, retry with a dummy value for that variable.
        """
        config = dict(self.config)
        if port is not None:
            config["port"] = port
        extra_paths = [self.guessed_health_path] if self.guessed_health_path else []
        option = f"{self.subcommand} {option}".strip()
        expects_port = "port" in self.config or any(
            re.search("[\"']--port[\"']", text) for text in self.source_texts
        )
        listen_timeout_s = LISTEN_TIMEOUT_S if expects_port else RUN_DURATION_S
        while True:
            variables = dict.fromkeys(self.required_variables, DUMMY_VALUE) | dict(environ or {})
            observations = run_trial(
                self.session,
                self.session.host_paths.out,
                config,
                listen_timeout_s=listen_timeout_s,
                asked=extra_paths,
                environ=variables,
                option=option,
                uses_host_software=self.uses_host_software,
                second=second,
            )
            if option == self.subcommand:
                self.output = observations.output
            self.temporary_databases.update(observations.temporary_databases)
            name = find_missing_variable(observations, self.variable_names)
            if (
                not name
                or name in self.required_variables
                or len(self.required_variables) == MISSING_VARIABLES_MAX
            ):
                return observations
            self.required_variables.append(name)

    def observe(self) -> TrialResult:
        """Run the trials and return the observed behavior."""
        default_port = self.config.get("port")
        configured_port = TRIAL_PORT if default_port is not None else None
        second = self.configure_second_instance(port_setting=None)
        observations = self.start(configured_port, second=second)
        has_exited = observations.exit_code is not None
        if has_exited and not observations.is_listening:
            # The program may have printed its help text because it needs a subcommand.
            subcommand = port_trials.find_serve_subcommand(observations.output)
            if subcommand:
                self.subcommand = subcommand
                second = self.configure_second_instance(port_setting=None)
                observations = self.start(configured_port, second=second)
        port = choose_main_port(observations, preferred={TRIAL_PORT})
        if port == TRIAL_PORT:
            return self.summarize_listening(observations, port, port_setting=None)
        if not should_try_other_port_settings(observations):
            return self.summarize_not_listening(observations)
        # The program ignored the configured port, so look for another way to set it.
        default_number = port or default_port or 8080
        if result := self.try_port_variables(default_number) or self.try_port_options(
            default_number
        ):
            return result
        if port is not None:
            return self.summarize_listening(observations, port, Port(number=port, fixed=True))
        return self.summarize_not_listening(observations)

    def try_port_variables(self, default_port: int) -> TrialResult | None:
        """Return the result if an environment variable sets the program's port, or else None."""
        port_variables = port_trials.build_port_variables(self.source_texts)
        observations = self.start(port=None, environ=port_variables)
        candidate_ports = [int(value.rpartition(":")[2]) for value in port_variables.values()]
        opened_port = choose_main_port(observations, preferred=candidate_ports)
        port_setting = port_trials.identify_port_variable(port_variables, opened_port, default_port)
        if port_setting is None:
            return None
        main_port = choose_main_port(observations, preferred=[])
        return self.summarize_listening(observations, main_port, port_setting)

    def try_port_options(self, default_port: int) -> TrialResult | None:
        """Return the result if a command-line option sets the program's port, or else None."""
        help_text = self.start(port=None, option="--help").output
        for option in port_trials.list_port_options(help_text):
            observations = self.start(port=None, option=option.format(port=TRIAL_PORT))
            if choose_main_port(observations, preferred={TRIAL_PORT}) == TRIAL_PORT:
                port_setting = Port(number=default_port, option=option)
                return self.summarize_listening(observations, TRIAL_PORT, port_setting)
        return None

    def configure_second_instance(self, port_setting: Port | None) -> SecondInstanceSettings:
        """Describe a second instance to run alongside one that listens on TRIAL_PORT.

        `port_setting` specifies how to set the port if the plan's configuration has no effect on
        it.
        """
        environ, option = render_port_setting(port_setting, SECOND_INSTANCE_PORT)
        config = dict(self.config)
        if port_setting is None:
            config["port"] = SECOND_INSTANCE_PORT
        option = f"{self.subcommand} {option}".strip()
        return SecondInstanceSettings(
            first_port=TRIAL_PORT,
            port=SECOND_INSTANCE_PORT,
            config=config,
            environ=environ,
            option=option,
        )

    def test_overlap(
        self, observations: Facts, port_setting: Port | None
    ) -> tuple[str | None, bool]:
        """Return why two instances conflict, and whether they used the same data.

        The reason is "" if they ran side by side, or None if the test was inconclusive.
        """
        if port_setting is not None and not port_setting.fixed:
            # The earlier runs had no second instance with this way of setting the port.
            environ, option = render_port_setting(port_setting, TRIAL_PORT)
            observations = self.start(
                port=None,
                environ=environ,
                option=option,
                second=self.configure_second_instance(port_setting),
            )
        service = self.session.plan.service
        shares_data = observations.second is not None and observations.second.shared
        declares_data = bool(service and service.data)
        return find_concurrency_problem(observations, declares_data=declares_data), shares_data

    def summarize_not_listening(self, observations: Facts) -> TrialResult:
        """Summarize a run in which the program didn't listen on a port."""
        result = diagnose_failure(observations)
        if not result.problem and "port" in self.config:
            return diagnose_missing_port(observations, LISTEN_TIMEOUT_S)
        return replace(
            result,
            written=filter_data_paths(observations.written, self.code_dir),
            arguments=self.subcommand,
        )

    def summarize_listening(
        self, observations: Facts, port: int | None, port_setting: Port | None
    ) -> TrialResult:
        """Summarize a run in which the program listened on a port.

        `port_setting` specifies how to set the port, or is None if the plan already does so.
        """
        assert port is not None
        # The program serves requests, but it has daemonized and couldn't be supervised.
        if observations.in_background:
            return diagnose_failure(observations)
        statuses_by_path = observations.answers.get(port, {})
        path = choose_health_path(statuses_by_path, self.guessed_health_path)
        status = statuses_by_path.get(path or "", 0)
        conflict_reason, shares_data = self.test_overlap(observations, port_setting)
        startup_s = observations.ports[port]
        return TrialResult(
            port=port_setting,
            after_s=round(startup_s, 1),
            health=path,
            listens=True,
            written=filter_data_paths(observations.written, self.code_dir),
            unwell=status if is_error(status) else 0,  # The health check's HTTP error status.
            arguments=self.subcommand,
            beside=conflict_reason,
            shares=shares_data,
        )


def render_port_setting(port_setting: Port | None, port: int) -> tuple[dict[str, str], str]:
    """Return the environment variables and the option that set the given port."""
    if port_setting is None:
        return {}, ""
    environ = (
        {port_setting.variable: port_setting.value.format(port=port)}
        if port_setting.variable
        else {}
    )
    return environ, port_setting.option.format(port=port)


class TrialCache:
    """An on-disk cache of the result of a plan's trial run.

    The result is valid until the plan's text changes. A failure caused by the source code also
    expires when the code changes. If the program didn't listen in time, later builds retry it, up
    to SLOW_ATTEMPTS_MAX attempts in total.

    The cache is a JSON file with the keys "text" (the plan's hash), "code" (the source code's
    hash), "seen" (the result) and "times" (the number of attempts).
    """

    def __init__(self, session: Session) -> None:
        self.session = session
        self.path = session.root.path / "cache" / "build" / f".{session.ident.name}.seen"
        # Only a hash is stored, because this text may contain secrets.
        text = f"{CACHE_FORMAT}\n{session.plan_text}\n{session.plan_files.default_toml}"
        self.plan_hash = hashlib.blake2b(text.encode(), digest_size=32).hexdigest()

    @property
    def code_hash(self) -> str:
        """The hash of the application's source code."""
        session = self.session
        return compute_digest(
            session.plan.folders,
            session.plan_location.application,
            without=session.options.output_dirs,
        )

    @property
    def result(self) -> TrialResult | None:
        """The cached result, or None if the trial run should be done or repeated."""
        cached = self._read()
        if cached is None:
            return None
        result, attempts = cached
        if result.was_slow and attempts < SLOW_ATTEMPTS_MAX:
            return None
        return result

    def _read(self) -> tuple[TrialResult, int] | None:
        """Return the cached result and its attempt count, or None if missing or stale."""
        try:
            data = json.loads(self.path.read_text("utf-8"))
            port = data["seen"].pop("port")
            result = TrialResult(**data["seen"], port=Port(**port) if port else None)
            attempts = int(data.get("times", 1))
        except OSError, ValueError, TypeError, KeyError:
            return None
        if data.get("text") != self.plan_hash:
            return None
        if result.depends_on_code and data.get("code") != self.code_hash:
            return None
        return replace(result, written=tuple(result.written)), attempts

    def store(self, result: TrialResult) -> None:
        attempts = 1
        if (cached := self._read()) is not None:
            previous_result, previous_attempts = cached
            if previous_result.was_slow:
                attempts = previous_attempts + 1
        with translate_os_errors(self.path):
            self.path.write_text(
                json.dumps(
                    {
                        "text": self.plan_hash,
                        "code": self.code_hash,
                        "seen": asdict(result),
                        "times": attempts,
                    }
                ),
                "utf-8",
            )
