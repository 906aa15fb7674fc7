"""Detect Python applications.

This covers Django, ASGI frameworks such as FastAPI and Starlette, Flask, Streamlit, console
scripts and plain scripts. Dependencies are installed in the virtual environment `venv`. The
application runs from its source files in `app`, which is on PYTHONPATH.
"""

from __future__ import annotations

import re
import shlex
from pathlib import Path, PurePosixPath
from typing import Any

from msgspec.structs import replace

from builder.detect import toolchains, workspace
from builder.detect.application import (
    Application,
    Detected,
    Finding,
    Port,
    SourceMatch,
    StartCommand,
    Workspace,
)
from builder.detect.configuration import assets
from builder.detect.configuration.variables import find_variables
from builder.detect.docker_and_procfile import declared
from builder.detect.port import detect_port
from builder.detect.runtime_version import (
    build_runtime_dependency,
    read_pylock_version,
    read_python_requirements,
)
from builder.source.uv_sources import check_pip_can_resolve, normalize_name
from steadlib.errors import LimitError, PlanError

# Captures the name and the extras of a requirement such as `fastapi[standard]>=0.110`.
REQUIREMENT = re.compile(r"^\s*([A-Za-z0-9][A-Za-z0-9._-]*)(\[[^\]]*\])?", re.MULTILINE)
# The next three patterns match `app = FastAPI(`, `app = Flask(` and `app = create_app(`.
# They capture the variable and the callable.
ASGI_APP = re.compile(
    r"^(\w+)\s*(?::\s*[\w.]+)?\s*=\s*(?:\w+\.)?(FastAPI|Starlette|Litestar|Quart|BlackSheep|FastHTML|Robyn)\(",
    re.MULTILINE,
)
WSGI_APP = re.compile(
    r"^(\w+)\s*(?::\s*[\w.]+)?\s*=\s*(?:\w+\.)?(Flask|APIFlask|Bottle|falcon\.App)\(", re.MULTILINE
)
FACTORY_CALL = re.compile(
    r"^(\w+)\s*(?::\s*[\w.]+)?\s*=\s*(create_app|make_app|build_app)\(", re.MULTILINE
)
# Matches the definition of an application factory that can be called without arguments.
FACTORY_DEFINITION = re.compile(
    r"^def (create_app|make_app|build_app)\(\s*(?:\)|[^)]*=)", re.MULTILINE
)
SERVER_CODE = re.compile(
    r"serve_forever\(|run_app\(|\.run\(|\brun\([^)]*port|\.listen\(|\.accept\(|start_server\(|serve\(|make_server\("
)
MAIN_LOOP = re.compile(
    r"while (?:True|1|not )|run_forever\(|run_pending\(|start_polling\(|BlockingScheduler\(|"
    r"\.start_consuming\(|infinity_polling\("
)
MAIN_SCRIPT_NAMES = (
    "main.py",
    "app.py",
    "server.py",
    "run.py",
    "wsgi.py",
    "asgi.py",
    "application.py",
    "bot.py",
    "worker.py",
    "__main__.py",
)
DJANGO_SETTINGS_MODULE = re.compile(r"""DJANGO_SETTINGS_MODULE["']\s*,\s*["']([\w.]+)["']""")
# Writing `-mpip` without a space stops pyenv from trying to update its own files afterwards.
PIP_INSTALL = (
    "python3 -mpip install --no-warn-script-location --root-user-action ignore --target .packages"
)
INSTALL_LOCKED = f'{PIP_INSTALL} --requirement "$sources/python.txt"'
PRINT_DEPENDENCIES = (
    """import tomllib; print(*tomllib.load(open("pyproject.toml", """
    """"rb"))["project"]["dependencies"], sep="\\n")"""
)
EXPORT_REQUIREMENTS = f"""python3 -c '{PRINT_DEPENDENCIES}' > "$TMPDIR/requirements.txt\""""
# Captures "app:app" in a command such as `gunicorn app:app`.
FLASK_APP = re.compile(r"(?:flask --app|gunicorn|waitress-serve(?: --call)?) '?([\w.]+:\w+)")
STATIC_ROOT = re.compile(r"^\s*STATIC_ROOT\s*=", re.MULTILINE)
# Matches a Flask command that creates the tables, such as `@click.command("init-db")`.
CREATES_TABLES = re.compile(r"""\bcommand\(\s*["'](init-?db|create-?db)["']""")
# FastAPI's project template and images run these scripts before the application.
PRESTART_SCRIPTS = ("prestart.sh", "scripts/prestart.sh", "app/prestart.sh")
PACKAGES_DIR = ".packages"
COPY_APP = 'cp -R . "$out/app"'
VENV_SCRIPT = "venv.sh"  # This script is stored next to the plan.
CREATE_VENV = f'. "$plan_dir/{VENV_SCRIPT}"'
HOST_SITE_PACKAGES = "$prefix/venv/lib/python3/site-packages"
PROJECT_SCRIPT = "project.sh"
BUILD_PROJECT = f'. "$plan_dir/{PROJECT_SCRIPT}"'


def detect(application: Application) -> Detected | None:
    """Detect a Python application, or return None if there is no program to run."""
    file = application.find_first(
        "pyproject.toml",
        "requirements.txt",
        "Pipfile",
        "setup.py",
        "manage.py",
        "uv.lock",
        "poetry.lock",
    )
    if file is None and not any("/" not in source for source, _ in application.iter_sources(".py")):
        return None
    if workspace.is_bare_root(application, "python"):
        return None
    pyproject = application.read_table("pyproject.toml")
    dependencies = read_dependencies(application, pyproject)
    start, port = infer_start(application, pyproject, dependencies)
    if start is None:
        return None
    parent_workspace = application.workspaces.get("python")
    lock, lock_command, dependency_steps = choose_dependency_steps(application, pyproject)
    root = parent_workspace.root if parent_workspace else application
    runtime = choose_interpreter(application, pyproject, parent_workspace, lock)
    locked_packages = read_locked_packages(root, lock or "")
    toolchain = toolchains.choose_for_python(dependencies, locked_packages, runtime)
    # If all dependencies are wheels, the builder installs them before the steps run.
    is_preinstalled = has_only_wheels(locked_packages) and not toolchain.tools
    scripts = [VENV_SCRIPT] if dependency_steps else []
    findings = report_development_server(start)
    if dependency_steps and not parent_workspace and needs_own_build(pyproject):
        dependency_steps += (BUILD_PROJECT,)
        scripts.append(PROJECT_SCRIPT)
        is_preinstalled = False  # Only a step can use the project's build tools.
    install_steps = (CREATE_VENV, COPY_APP) if dependency_steps else (COPY_APP,)
    release = declared.find_release_command(application)
    python_path = ":".join(list_import_paths(application, parent_workspace))
    release_command = release.command if release else ""
    static_steps = build_collectstatic_steps(
        application, f"{start.command} {release_command}", python_path
    )
    is_collected = bool(static_steps) and application.has("manage.py")
    collected = assets.find_django_assets(application) if is_collected else {}
    main_file = find_dependency_file(application, pyproject) or file
    framework = next((title for name, title in FRAMEWORKS.items() if name in dependencies), "")
    return Detected(
        kind=f"Python application with {framework}" if framework else "Python application",
        file=main_file or next(iter(list_main_scripts(application)), ""),
        version=get_project_version(pyproject),
        description=str(pyproject.get("project", {}).get("description") or ""),
        runtime=runtime,
        toolchain=toolchain,
        lock_file=lock,
        lock_member=parent_workspace.member if parent_workspace else "",
        lock_install_dir=PACKAGES_DIR if is_preinstalled else "",
        lock_command=lock_command,
        build=() if is_preinstalled else dependency_steps,
        install=(*adapt_install_steps(install_steps, parent_workspace), *static_steps),
        bin_dirs=("venv/bin",) if dependency_steps else (),
        environment={"PYTHONPATH": python_path, "PYTHONUNBUFFERED": "1"},
        host_environment={"PYTHONPATH": f"{python_path}:{HOST_SITE_PACKAGES}"}
        if dependency_steps
        else {},
        files={name: Path(__file__).with_name(name).read_text("utf-8") for name in scripts},
        start=start,
        pre_start_command=(
            use_python3(release) if release else infer_migration(application, start, dependencies)
        ),
        port=port,
        assets=collected,
        static={} if application.search(assets.STATIC_MIDDLEWARE, ".py") else collected,
        source_suffixes=(".py",),
        findings=tuple(findings),
        workspace=parent_workspace,
    )


def needs_own_build(pyproject: dict[str, Any]) -> bool:
    is_package = pyproject.get("tool", {}).get("poetry", {}).get("package-mode", True)
    return "build-system" in pyproject and bool(is_package)


def find_manage_script(application: Application) -> str:
    """Return the path of Django's manage.py at the top or in a subdirectory, or ""."""
    if application.has("manage.py"):
        return "manage.py"
    paths = (match.file for match in application.search_all(DJANGO_SETTINGS_MODULE, ".py"))
    return next((path for path in paths if path.partition("/")[2] == "manage.py"), "")


def get_project_version(pyproject: dict[str, Any]) -> str:
    """Return the version in pyproject.toml, or an empty string if it has none."""
    version = pyproject.get("project", {}).get("version")
    if not version:
        version = pyproject.get("tool", {}).get("poetry", {}).get("version")
    return str(version or "")


def choose_interpreter(
    application: Application,
    pyproject: dict[str, Any],
    parent_workspace: Workspace | None,
    lock: str | None,
) -> str:
    """Return the Python runtime package for the application.

    The version that the dependencies are locked for takes precedence over the version that the
    project declares.
    """
    if lock == "pylock.toml":
        root = parent_workspace.root if parent_workspace else application
        if version := read_pylock_version(read_locked_packages(root, lock)):
            return build_runtime_dependency("python", (), version)
    projects = (application, parent_workspace.root if parent_workspace else None)
    requirements = read_python_requirements(pyproject, application.read_table("Pipfile"))
    return build_runtime_dependency("python", projects, *requirements)


def adapt_install_steps(
    install: tuple[str, ...], parent_workspace: Workspace | None
) -> tuple[str, ...]:
    """Adapt the install steps to the enclosing workspace, if there is one.

    The steps then also copy the members that the application depends on, and finish in the
    application's directory.
    """
    if parent_workspace is None:
        return install
    member = shlex.quote(parent_workspace.member)
    directories = map(shlex.quote, workspace.find_required_members(parent_workspace))
    copy_steps = [
        f'mkdir -p "$out"/members/{directory} && cp -R {directory}/. "$out"/members/{directory}'
        for directory in directories
    ]
    return (
        *(f'cp -R {member}/. "$out/app"' if line == COPY_APP else line for line in install),
        *copy_steps,
        f"cd {member}",
    )


def list_import_paths(application: Application, parent_workspace: Workspace | None) -> list[str]:
    """Return the PYTHONPATH entries for the application and the workspace members it uses."""
    projects = {"$prefix/app": application}
    if parent_workspace:
        for directory in workspace.find_required_members(parent_workspace):
            member = workspace.extract_member(parent_workspace.root, directory)
            projects[f"$prefix/members/{directory}"] = member
    paths: list[str] = []
    for root, project in projects.items():
        paths.append(root)
        if has_src_layout(project):
            paths.append(f"{root}/src")
    if django_dir := find_manage_script(application).rpartition("/")[0]:
        paths.insert(0, f"$prefix/app/{django_dir}")
    return list(dict.fromkeys(paths))


def read_dependencies(application: Application, pyproject: dict[str, Any]) -> dict[str, str]:
    """Return a mapping of the application's dependencies to their extras."""
    lines = [
        application.text(path)
        for path in application.files
        if re.fullmatch(r"requirements(/|[\w.-]*)[\w.-]*\.(txt|in)", path)
    ]
    lines += pyproject.get("project", {}).get("dependencies", [])
    lines += get_poetry_dependencies(pyproject)
    if application.has("Pipfile"):
        lines += application.read_table("Pipfile").get("packages", {})
    # In setup.py, treat every string that looks like "name[extra]>=1.0" as a requirement.
    lines += re.findall(
        r"""["']([\w.-]+(?:\[[\w,]+\])?)\s*(?:[=<>~!][^"']*)?["']""", application.text("setup.py")
    )
    return {
        normalize_name(name): extras for text in lines for name, extras in REQUIREMENT.findall(text)
    }


def use_python3(start: StartCommand) -> StartCommand:
    """Replace `python` with `python3` in a command, since many hosts only have the latter."""
    return replace(start, command=re.sub(r"(^|[;&]\s*)python(?=\s)", r"\1python3", start.command))


def get_poetry_dependencies(pyproject: dict[str, Any]) -> dict[str, Any]:
    """Return the [tool.poetry.dependencies] table."""
    dependencies: dict[str, Any] = (
        pyproject.get("tool", {}).get("poetry", {}).get("dependencies", {})
    )
    return dependencies


def find_dependency_file(application: Application, pyproject: dict[str, Any]) -> str | None:
    """Return the name of the file that lists the dependencies, or None."""
    # Poetry's first entry is Python itself.
    if (
        pyproject.get("project", {}).get("dependencies")
        or len(get_poetry_dependencies(pyproject)) > 1
    ):
        return "pyproject.toml"
    files = (
        "requirements.txt",
        "requirements/production.txt",
        "requirements/prod.txt",
        "requirements/base.txt",
    )
    for file in files:
        without_comments_or_options = re.sub(r"(?m)^\s*(#|-).*$", "", application.text(file))
        if REQUIREMENT.search(without_comments_or_options):
            return file
    return None


def choose_dependency_steps(
    application: Application, pyproject: dict[str, Any]
) -> tuple[str | None, str, tuple[str, ...]]:
    """Return a tuple of (lock file, lock command, install steps).

    The lock command creates the lock file and is only set if that is missing.
    """
    if parent_workspace := application.workspaces.get("python"):
        return workspace.require_lock_file(parent_workspace), "", (INSTALL_LOCKED,)
    lock = application.find_first("uv.lock", "poetry.lock", "pylock.toml")
    if lock is not None:
        return lock, "", (INSTALL_LOCKED,)
    file = find_dependency_file(application, pyproject)
    if file is not None and "--hash=" in application.text(file):
        return file, "", (INSTALL_LOCKED,)
    if file is not None and file != "pyproject.toml":
        return None, "stead plan pin", (f"{PIP_INSTALL} --requirement {file}",)
    if file is not None and pyproject.get("project", {}).get("dependencies"):
        check_pip_can_resolve(pyproject, thing="pyproject.toml")
        return (
            None,
            "stead plan pin",
            (EXPORT_REQUIREMENTS, f'{PIP_INSTALL} --requirement "$TMPDIR/requirements.txt"'),
        )
    if file is not None:
        return None, "stead plan pin", (f"{PIP_INSTALL} .",)
    if application.has("Pipfile.lock"):
        return "Pipfile.lock", "", (INSTALL_LOCKED,)
    if application.has("Pipfile"):
        raise PlanError("Pipfile", "has no Pipfile.lock", next="pipenv lock")
    return None, "", ()


def has_only_wheels(locked_packages: list[dict[str, Any]]) -> bool:
    """Return whether every locked dependency has a wheel.

    If so, nothing has to be compiled, and one installation can be shared by all builds.
    """
    # These source types refer to the application itself.
    local_sources = {"virtual", "editable", "directory"}
    dependencies = [
        package
        for package in locked_packages
        if not local_sources & {*package, *package.get("source", ())}
    ]
    return bool(dependencies) and all(package.get("wheels") for package in dependencies)


def read_locked_packages(application: Application, lock: str) -> list[dict[str, Any]]:
    """Return the packages in a lock file, provided that its format records their platforms."""
    if lock not in {"pylock.toml", "uv.lock"}:
        return []
    # A LimitError from reading the file must propagate, unlike one from parsing it. Read the file
    # outside the `try` block first, because `read_table` can raise both.
    application.text(lock)  # This raises an error if the file is unreadable.
    try:
        data = application.read_table(lock)
    except LimitError:  # The lock file lists an unusually large number of packages.
        return []
    return data.get("packages") or data.get("package") or []


def infer_start(
    application: Application, pyproject: dict[str, Any], dependencies: dict[str, str]
) -> tuple[StartCommand | None, Port | None]:
    """Return the application's start command and port.

    A declared command takes precedence, followed by Django, Streamlit, a console script, an ASGI
    application, a WSGI application and finally a plain script.
    """
    detected_port = detect_port(application, ".py")
    if detected_port is None and (
        source_match := application.search(re.compile(r"\brun_app\("), ".py")
    ):
        # This is the default port of aiohttp.
        detected_port = Port(number=8080, place=source_match.location, fixed=True)
    if start := declared.find_start(application, "python", dependencies):
        return use_python3(start), detected_port
    # A server such as gunicorn takes its port from the command line. Keep the detected number and
    # its source location (`place`), but not the way in which the code sets the port.
    server_port = (
        Port(number=detected_port.number, place=detected_port.place)
        if detected_port
        else Port(number=8000)
    )
    if settings := DJANGO_SETTINGS_MODULE.search(application.text(find_manage_script(application))):
        # The settings module "mysite.settings" belongs to the package "mysite".
        settings_module = settings[1]
        package = settings_module.rpartition(".")[0] or settings_module
        return build_django_start(application, package, dependencies), server_port
    if "streamlit" in dependencies and (
        source_match := application.search(re.compile(r"(?m)^import streamlit"), ".py")
    ):
        start = StartCommand(command=f"streamlit run {source_match.file}", note=source_match.file)
        return start, None  # Streamlit's default port is filled in later.
    if entry := find_console_script(application, pyproject, detected_port):
        return entry, detected_port
    asgi_app = application.search(ASGI_APP, ".py") or find_app_factory(
        application, dependencies, ("fastapi", "starlette", "litestar", "quart")
    )
    if asgi_app:
        start = build_asgi_start(asgi_app, dependencies)
        # The second guess is that the file prepares and starts the server itself.
        if application.guess_index and SERVER_CODE.search(application.text(asgi_app.file)):
            return build_script_start(application, asgi_app.file), detected_port
        return start, server_port
    wsgi_app = application.search(WSGI_APP, ".py") or find_app_factory(
        application, dependencies, ("flask",)
    )
    if wsgi_app:  # Running this file as a script could expose Flask's debugger.
        return build_wsgi_start(wsgi_app, dependencies), server_port
    guesses = [build_script_start(application, path) for path in list_main_scripts(application)]
    return application.select_guess(guesses), detected_port


def build_script_start(application: Application, path: str) -> StartCommand:
    """Return a command that runs a script, as a module if it belongs to a package."""
    init_file = str(PurePosixPath(path).with_name("__init__.py"))
    if path.endswith(".py") and application.has(init_file):
        command = f"python3 -m {get_module_name(path)}"
    else:
        command = f"python3 {path}"
    return StartCommand(command=command, note=path)


FRAMEWORKS = {
    "django": "Django",
    "fastapi": "FastAPI",
    "starlette": "Starlette",
    "litestar": "Litestar",
    "quart": "Quart",
    "flask": "Flask",
    "streamlit": "Streamlit",
    "aiohttp": "aiohttp",
    "tornado": "Tornado",
    "bottle": "Bottle",
}


def find_app_factory(
    application: Application, dependencies: dict[str, str], frameworks: tuple[str, ...]
) -> SourceMatch | None:
    """Find an application object or factory if one of the frameworks is a dependency."""
    if not any(name in dependencies for name in frameworks):
        return None
    return application.search(FACTORY_CALL, ".py") or application.search(FACTORY_DEFINITION, ".py")


def get_module_name(path: str) -> str:
    """Convert a file path to a dotted module name."""
    return (
        ".".join(PurePosixPath(path).with_suffix("").parts)
        .removeprefix("src.")
        .removesuffix(".__init__")
    )


def build_asgi_start(source_match: SourceMatch, dependencies: dict[str, str]) -> StartCommand:
    """Return a command that runs an ASGI application on the server in its dependencies."""
    name = f"{get_module_name(source_match.file)}:{source_match.match[1]}"
    is_factory = source_match.match.re.pattern == FACTORY_DEFINITION.pattern
    factory_option = "--factory " if is_factory else ""
    # FastAPI includes uvicorn if it is installed with extras, as in fastapi[standard].
    if "uvicorn" in dependencies or dependencies.get("fastapi"):
        command = f"uvicorn {factory_option}{name}"
    elif "hypercorn" in dependencies:
        command = f"hypercorn '{name}()'" if is_factory else f"hypercorn {name}"
    elif "granian" in dependencies:
        command = f"granian --interface asgi {factory_option}{name}"
    elif "daphne" in dependencies:
        command = f"daphne {name}"
    else:
        raise PlanError(
            source_match.location,
            f"defines the application {name}, but the dependencies include no ASGI server",
            next="add uvicorn to the dependencies",
        )
    return StartCommand(command=command, note=source_match.location)


def build_wsgi_start(source_match: SourceMatch, dependencies: dict[str, str]) -> StartCommand:
    """Return a command that runs a WSGI application on the server in its dependencies.

    Fall back to Flask's development server.
    """
    name = f"{get_module_name(source_match.file)}:{source_match.match[1]}"
    is_factory = source_match.match.re.pattern == FACTORY_DEFINITION.pattern
    if "gunicorn" in dependencies:
        return StartCommand(
            command=f"gunicorn '{name}()'" if is_factory else f"gunicorn {name}",
            note=source_match.location,
        )
    if "waitress" in dependencies:
        call_option = "--call " if is_factory else ""
        return StartCommand(
            command=f"waitress-serve {call_option}{name}", note=source_match.location
        )
    if "flask" in dependencies or "apiflask" in dependencies:
        return StartCommand(command=f"flask --app {name} run", note=source_match.location)
    return StartCommand(command=f"python3 {source_match.file}", note=source_match.file)


def build_django_start(
    application: Application, package: str, dependencies: dict[str, str]
) -> StartCommand:
    """Return a command that runs a Django project on the server in its dependencies.

    Fall back to Django's development server.
    """
    manage = find_manage_script(application)
    package_dir = manage.removesuffix("manage.py") + package.replace(".", "/")
    wsgi_file = f"{package_dir}/wsgi.py"
    asgi_file = f"{package_dir}/asgi.py"
    if "gunicorn" in dependencies and application.has(wsgi_file):
        return StartCommand(command=f"gunicorn {package}.wsgi", note=wsgi_file)
    if "uvicorn" in dependencies and application.has(asgi_file):
        return StartCommand(command=f"uvicorn {package}.asgi:application", note=asgi_file)
    if "daphne" in dependencies and application.has(asgi_file):
        return StartCommand(command=f"daphne {package}.asgi:application", note=asgi_file)
    return StartCommand(
        command=f"python3 {manage} runserver --noreload {{host}}:{{port}}", note=manage
    )


def build_collectstatic_steps(
    application: Application, commands: str, python_path: str
) -> tuple[str, ...]:
    """Return a step that runs Django's `collectstatic`, unless one of `commands` does so.

    Pages can fail without the static files. However, a failure of this step doesn't fail the build,
    because the settings may need values that aren't available at build time.
    """
    manage = find_manage_script(application)
    if not manage or "collectstatic" in commands or not application.search(STATIC_ROOT, ".py"):
        return ()
    # Set a dummy value for each variable without which the settings may fail to load.
    assignments = "".join(
        f"{variable.name}=build "
        for variable in find_variables(application, ".py")
        if variable.is_required or variable.name.endswith("SECRET_KEY")
    )
    build_time_path = python_path.replace("$prefix", "$out") + ":${site_packages-}"
    collect = (
        f'cd "$out/app" && {assignments}PYTHONPATH="{build_time_path}" python3 '
        f"{manage} collectstatic --noinput"
    )
    return (f"({collect}) || echo 'no static files were collected'",)


def infer_migration(
    application: Application, start: StartCommand, dependencies: dict[str, str]
) -> StartCommand | None:
    """Return the command that migrates the database before each start, or None.

    A prestart script is preferred, followed by Alembic, Django's `migrate` (only if the project
    uses SQLite), Flask-Migrate and a Flask command such as `init-db`. Return None if the start
    command appears to migrate the database itself.
    """
    if re.search(r"\bmigrate\b|\bupgrade\b|prestart", start.command):
        return None
    if path := application.find_first(*PRESTART_SCRIPTS):
        return StartCommand(command=f"bash {path}", note=path)
    if (
        "alembic" in dependencies
        and "flask-migrate" not in dependencies
        and application.has("alembic.ini")
    ):
        return StartCommand(command="alembic upgrade head", note="alembic.ini")
    if (manage := find_manage_script(application)) and application.search(
        re.compile(r"db\.backends\.sqlite3"), ".py"
    ):
        return StartCommand(command=f"python3 {manage} migrate --noinput", note=manage)
    app_match = FLASK_APP.match(start.command)
    if app_match is None or "flask" not in dependencies:
        return None
    if "flask-migrate" in dependencies and application.has("migrations/env.py"):
        return StartCommand(
            command=f"flask --app {app_match[1]} db upgrade", note="migrations/env.py"
        )
    init_command = application.search(CREATES_TABLES, ".py")
    if init_command is None or not application.search(re.compile(r"\binstance_path\b"), ".py"):
        return None
    # Run the command only once, because it may delete existing data.
    first_run_guard = '[ -n "$(ls -A instance)" ] ||'
    return StartCommand(
        command=f"{first_run_guard} flask --app {app_match[1]} {init_command.match[1]}",
        note=init_command.location,
    )


def find_console_script(
    application: Application, pyproject: dict[str, Any], port: Port | None
) -> StartCommand | None:
    """Return a command for the main entry in [project.scripts], or None.

    The entry must be a long-running program. If it defines an ASGI or WSGI application and
    hard-codes its port, return None. The caller then runs the application with a server such as
    uvicorn, which makes the port configurable.
    """
    scripts = (
        pyproject.get("project", {}).get("scripts")
        or pyproject.get("tool", {}).get("poetry", {}).get("scripts")
        or {}
    )
    for name, target in scripts.items():
        module_name, _, function = str(target).partition(":")
        path = module_name.replace(".", "/")
        file = application.find_first(
            f"src/{path}.py", f"src/{path}/__init__.py", f"{path}.py", f"{path}/__init__.py"
        )
        text = application.text(file or "")
        if not file or not function or not (SERVER_CODE.search(text) or MAIN_LOOP.search(text)):
            continue
        if len(scripts) == 1 or name in {"serve", "server", "web", application.name}:
            if port is not None and port.fixed and (ASGI_APP.search(text) or WSGI_APP.search(text)):
                return None  # Use the framework's server instead, since it accepts any port.
            imported_name = function.partition(".")[0]
            return StartCommand(
                command=(
                    f"python3 -c 'import sys; from {module_name} import {imported_name}; "
                    f"sys.exit({function}())'"
                ),
                file="pyproject.toml",
            )
    return None


def list_main_scripts(application: Application) -> list[str]:
    """Return the scripts that may be the long-running program, most likely first."""
    candidates = [
        path
        for path, text in application.iter_sources(".py")
        if SERVER_CODE.search(text) or MAIN_LOOP.search(text)
    ]
    conventional = [
        path
        for name in MAIN_SCRIPT_NAMES
        for path in candidates
        if PurePosixPath(path).name == name and path.count("/") <= 2
    ]
    others = [path for path in candidates if "/" not in path and path not in conventional]
    # Several scripts without a conventional name are usually the tools of another project.
    return conventional + others if conventional or len(others) == 1 else []


def has_src_layout(application: Application) -> bool:
    return any(path.startswith("src/") and path.endswith(".py") for path in application.files)


def report_development_server(start: StartCommand) -> list[Finding]:
    """Return a warning if the inferred command uses a server that isn't meant for production."""
    is_declared = bool(start.file)
    if is_declared or not re.match(r"flask |python3 \S+ runserver", start.command):
        return []
    return [
        Finding(
            what=(
                "runs on the framework's development server: for production, add gunicorn to the "
                "dependencies"
            ),
            guessed=True,
        )
    ]
