"""Detect Node.js servers, frameworks such as Next.js, and static bundles.

The start command is taken from `scripts.start` and runs directly, without an npm process.
Development dependencies are removed after the build unless the start command needs one.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection
from typing import Any

from msgspec.structs import replace

from builder.detect import toolchains, workspace
from builder.detect.application import (
    Application,
    Detected,
    Finding,
    Port,
    StartCommand,
    Workspace,
    escape_placeholders,
)
from builder.detect.configuration import assets
from builder.detect.development import strip_development_tools
from builder.detect.docker_and_procfile import declared
from builder.detect.languages.static import (
    SERVER_SCRIPT,
    build_page_server,
    build_site_install_steps,
)
from builder.detect.port import detect_port
from builder.detect.runtime_version import build_runtime_dependency
from builder.detect.servers import FILE_SERVER
from builder.detect.shell_commands import split_words

SUFFIXES = (".js", ".mjs", ".cjs", ".ts", ".mts", ".tsx")
NPM_COMMANDS = ("npm ci --no-audit --no-fund", "npm prune --omit=dev --no-audit --no-fund")
# Maps each lock file to the commands that install dependencies and remove those for development.
MANAGERS = {
    "package-lock.json": NPM_COMMANDS,
    "npm-shrinkwrap.json": NPM_COMMANDS,
    "pnpm-lock.yaml": (
        "pnpm install --frozen-lockfile",
        "CI=true pnpm prune --prod --ignore-scripts",
    ),
    "yarn.lock": (
        "yarn install --frozen-lockfile --non-interactive",
        "yarn install --production --frozen-lockfile --non-interactive",
    ),
    "bun.lock": (
        "bun install --frozen-lockfile",
        "rm -rf node_modules && bun install --frozen-lockfile --production",
    ),
}
OUTPUT_DIRS_BY_BUNDLER = {
    "vite": "dist",
    "react-scripts": "build",
    "@vue/cli-service": "dist",
    "parcel": "dist",
    "astro": "dist",
    "webpack": "dist",
    "gatsby": "public",
    "@11ty/eleventy": "_site",
    "@docusaurus/core": "build",
    "vitepress": ".vitepress/dist",
}
# The servers that the builds of these frameworks write.
BUILT_SERVERS = {"@sveltejs/adapter-node": "build/index.js", "nuxt": ".output/server/index.mjs"}
# Matches a command that starts a bundler's development server, such as `vite` or `ng serve`.
DEV_SERVER = re.compile(
    r"^(?:vite(?! preview)|react-scripts start|vue-cli-service serve|parcel|astro dev"
    r"|gatsby develop|webpack(?:-dev-server| serve)|ng serve|docusaurus start"
    r"|.*eleventy .*--serve)\b"
)
# Matches a command that belongs to the build, such as `npm run build`, `tsc` or `rm -rf dist`.
BUILD_COMMAND = re.compile(
    r"^(?:npm|yarn|pnpm|bun)(?: run)? [\w:]*build[\w:]*$"
    r"|^tsc\b|^rimraf\b|^rm\b|^npm (?:ci|install)$"
)
# Splits `cross-env A=1 B=2 node app.js` into "A=1 B=2 " and "node app.js".
LEADING_ASSIGNMENTS = re.compile(r"(?:cross-env(?:-shell)?\s+)?((?:\w+=\S*\s+)*)([\s\S]*)")
# Matches a call of a package.json script, such as `npm run start` or `yarn serve`.
# `bun run server.ts` is excluded because it runs a file rather than a package.json script.
SCRIPT_CALL = re.compile(r"^(?:(?:npm|yarn|pnpm)(?: run)?|bun run(?! \S*\.)) (?P<script>[\w:.-]+)$")
COPY_BUN = 'mkdir -p "$out/bin" && cp -L "$(command -v bun)" "$out/bin/bun"'
SERVER_CODE = re.compile(r"\.listen\(|createServer\(|\bserve\(|Fastify|Bun\.serve")
ENTRY_POINTS = (
    "server.js",
    "index.js",
    "app.js",
    "main.js",
    "server.mjs",
    "index.mjs",
    "app.mjs",
    "bin/www",
    "src/server.js",
    "src/index.js",
    "src/app.js",
    "src/main.js",
)


TYPESCRIPT_ENTRY_POINTS = (
    "index.ts",
    "server.ts",
    "app.ts",
    "main.ts",
    "src/index.ts",
    "src/server.ts",
    "src/app.ts",
    "src/main.ts",
    "src/index.tsx",
)


def detect(application: Application) -> Detected | None:
    """Detect a Node.js application, or return None if no package.json runs or builds one."""
    if not application.has("package.json") or workspace.is_bare_root(application, "node"):
        return None
    manifest = application.read_table("package.json")
    scripts = {str(name): str(text) for name, text in (manifest.get("scripts") or {}).items()}
    dependencies = read_dependencies(manifest)
    start = choose_start(application, manifest, scripts, dependencies)
    has_build_script = "build" in scripts
    if start is None or FILE_SERVER.match(start.command):
        # The project has no server of its own, but its build may produce static files.
        static_bundle = detect_bundle(application, manifest) if has_build_script else None
        if static_bundle is not None or start is None:
            return static_bundle

    program = split_words(start.command)[0] if start.command else ""
    lock, lock_command, dependency_steps, prune_steps = choose_dependency_steps(
        application, manifest
    )
    parent_workspace = find_workspace(application, manifest)
    projects = (application, parent_workspace.root if parent_workspace else None)
    release_command = declared.find_release_command(application)
    needs_dev_packages = needs_dev_dependency(manifest, program, start.command)
    uses_next_js = "next" in (manifest.get("dependencies") or {})
    build_steps = [*dependency_steps, *list_build_steps(has_build_script, parent_workspace, lock)]
    may_have_dev_packages = parent_workspace or manifest.get("devDependencies")
    if may_have_dev_packages and not needs_dev_packages:
        build_steps += prune_steps

    install_steps = list(build_copy_steps(parent_workspace))
    cache = ["npm"] if dependency_steps and not lock else []
    if uses_next_js:
        install_steps.append('rm -rf "$out/app/.next/cache"')
        cache.append(".next/cache")

    bin_dirs: list[str] = []
    if program == "bun":  # Bun is copied into the package, so it needs no runtime dependency.
        install_steps.append(COPY_BUN)
        bin_dirs.append("bin")
        runtime = ""
    else:
        engines = manifest.get("engines") or {}
        runtime = build_runtime_dependency("node", projects, engines.get("node"))
    if dependency_steps and (program not in {"node", "bun"} or release_command):
        bin_dir = get_bin_directory(lock, parent_workspace)
        bin_dirs.append(bin_dir)
        # The package manager creates the directory only if a dependency provides an executable.
        install_steps.append(f'mkdir -p "$out/{bin_dir}"')
    return Detected(
        kind=f"Node application{describe_framework(manifest)}",
        file="package.json",
        version=str(manifest.get("version") or ""),
        description=str(manifest.get("description") or ""),
        lock_file=lock,
        lock_command=lock_command,
        build=tuple(build_steps),
        install=tuple(install_steps),
        runtime=runtime,
        toolchain=toolchains.choose_for_node(
            projects[1] or application, lock, runtime, is_runtime=True
        ),
        bin_dirs=tuple(bin_dirs),
        environment={"NODE_ENV": "production"},
        start=start,
        pre_start_command=release_command,
        port=detect_port(application, *SUFFIXES) or get_framework_port(dependencies),
        assets=assets.find_framework_assets(dependencies),
        source_suffixes=SUFFIXES,
        workspace=parent_workspace,
        tool_caches=tuple(cache),
    )


def read_dependencies(manifest: dict[str, Any]) -> set[str]:
    return {*(manifest.get("dependencies") or ()), *(manifest.get("devDependencies") or ())}


def choose_start(
    application: Application,
    manifest: dict[str, object],
    scripts: dict[str, str],
    dependencies: Collection[str],
) -> StartCommand | None:
    """Return the declared or inferred start command, with any package.json scripts inlined."""
    start = declared.find_start(application, "node", dependencies)
    if start is not None and not SCRIPT_CALL.match(start.command):
        return inline_scripts(application, scripts, start)
    starts = list_starts(application, manifest, scripts, start)
    if starts and starts[0].file:
        return inline_scripts(application, scripts, starts[0])
    for name, path in BUILT_SERVERS.items():
        if name in dependencies and "build" in scripts:
            starts.append(StartCommand(command=f"node {path}", note="package.json"))
    return application.select_guess(starts)


def has_own_start(application: Application) -> bool:
    """Return whether package.json starts a program, regardless of any Procfile or Dockerfile."""
    manifest = application.read_table("package.json")
    scripts = {str(name): str(text) for name, text in (manifest.get("scripts") or {}).items()}
    return bool(list_starts(application, manifest, scripts, None))


def list_starts(
    application: Application,
    manifest: dict[str, object],
    scripts: dict[str, str],
    declared_start: StartCommand | None,
) -> list[StartCommand]:
    """Return the command in `scripts.start`, or else a guess for each server module.

    A module is either named in package.json or has a conventional name.
    """
    name = next((name for name in ("start:prod", "start:production") if name in scripts), "start")
    if declared_start and (call := SCRIPT_CALL.match(declared_start.command)):
        name = call["script"]
    start = resolve_script(application, scripts, name)
    if start.command:
        if DEV_SERVER.match(start.command):
            return []
        already_removed = declared_start.removed_parts if declared_start else ()
        return [replace(start, removed_parts=(*already_removed, *start.removed_parts))]
    main = str(manifest.get("main") or "").removeprefix("./").rstrip("/")
    main = application.find_first(main, f"{main}.js", f"{main}/index.js") or ""
    module = str(manifest.get("module") or "").removeprefix("./")
    # Only Bun is used to run TypeScript directly.
    bun_entries = (module, *TYPESCRIPT_ENTRY_POINTS) if uses_bun(application, manifest) else ()
    interpreter = "bun" if bun_entries else "node"
    return [
        StartCommand(command=f"{interpreter} {path}", note=path)
        for path in dict.fromkeys((main, *bun_entries, *ENTRY_POINTS))
        if SERVER_CODE.search(application.text(path))
    ]


def inline_scripts(
    application: Application, scripts: dict[str, str], start: StartCommand
) -> StartCommand:
    """Inline the scripts in a command such as `npm run migrate && npm start`."""
    commands: list[str] = []
    has_script_call = False
    for part in map(str.strip, start.command.split("&&")):
        call = SCRIPT_CALL.match(part)
        if call and call["script"] in scripts:
            has_script_call = True
            commands.append(resolve_script(application, scripts, call["script"]).command)
        else:
            commands.append(part)
    if not has_script_call:
        return start
    return replace(start, command=" && ".join(filter(None, commands)))


def uses_bun(application: Application, manifest: dict[str, object]) -> bool:
    """Return whether the project uses Bun as its package manager and runtime."""
    if application.find_first("bun.lock", "bun.lockb") is not None:
        return True
    return str(manifest.get("packageManager") or "").startswith("bun@")


def resolve_script(
    application: Application, scripts: dict[str, str], name: str, depth: int = 0
) -> StartCommand:
    """Resolve a package.json script to the command that it ultimately runs.

    Build steps and development tools are removed, which may leave the command empty.
    """
    start = strip_development_tools(
        StartCommand(command=escape_placeholders(scripts.get(name, "")), file="package.json"),
        application,
    )
    run_commands = [
        part
        for part in map(str.strip, start.command.split("&&"))
        if part and not BUILD_COMMAND.match(part)
    ]
    if not run_commands:
        return replace(start, command="")
    # The pattern matches any text, so the result is never None.
    variables, last = LEADING_ASSIGNMENTS.fullmatch(run_commands[-1]).groups()  # type: ignore[union-attr]
    call = SCRIPT_CALL.match(last)
    # The depth limit guards against scripts that call each other.
    if call and call["script"] in scripts and depth < 5:
        nested = resolve_script(application, scripts, call["script"], depth + 1)
        last = nested.command
        start = replace(start, removed_parts=(*start.removed_parts, *nested.removed_parts))
    return replace(start, command=" && ".join([*run_commands[:-1], f"{variables}{last}"]))


def detect_bundle(application: Application, app_manifest: dict[str, Any]) -> Detected | None:
    """Detect a project whose build produces static files that any web server can serve."""
    parent_workspace = find_workspace(application, app_manifest)
    root = parent_workspace.root if parent_workspace else application
    dependencies = read_dependencies(app_manifest) | read_dependencies(
        root.read_table("package.json")
    )
    bundler = next((name for name in OUTPUT_DIRS_BY_BUNDLER if name in dependencies), None)
    if bundler is None:
        return None
    lock, lock_command, dependency_steps, _prune = choose_dependency_steps(
        application, app_manifest
    )
    directory = find_output_directory(application) or OUTPUT_DIRS_BY_BUNDLER[bundler]
    start, files = build_page_server()
    engines = app_manifest.get("engines") or {}
    node = build_runtime_dependency("node", (application, root), engines.get("node"))
    return Detected(
        kind=f"static bundle built with {bundler}",
        file="package.json",
        version=str(app_manifest.get("version") or ""),
        description=str(app_manifest.get("description") or ""),
        # The file server is written in Python.
        runtime=build_runtime_dependency("python", projects=()),
        toolchain=toolchains.choose_for_node(root, lock, node, is_runtime=False),
        lock_file=lock,
        lock_command=lock_command,
        build=(
            *dependency_steps,
            *list_build_steps(has_build_script=True, parent_workspace=parent_workspace, lock=lock),
        ),
        install=(
            *workspace.enter_member(parent_workspace),
            *build_site_install_steps(directory),
            f'cp "$plan_dir/{SERVER_SCRIPT}" "$out/"',
        ),
        workspace=parent_workspace,
        start=start,
        files=files,
        port=Port(number=8080, place=SERVER_SCRIPT),
        health_path="/",
        assets=assets.ALL_FILES,
        tool_caches=() if lock else ("npm",),
        findings=(
            Finding(
                what=f"the build output is in {directory}",
                file="package.json",
                key="[steps] install",
                guessed=True,
            ),
        ),
    )


def find_output_directory(application: Application) -> str | None:
    """Return the output directory in the bundler's configuration, or None."""
    for path in application.files:
        if re.fullmatch(r"(?:vite|astro|webpack)\.config\.\w+", path):
            match = re.search(r"""outDir:\s*["'](?:\./)?([\w./-]+)["']""", application.text(path))
            return match[1] if match else None
    return None


def choose_dependency_steps(
    application: Application, manifest: dict[str, Any]
) -> tuple[str | None, str, tuple[str, ...], tuple[str, ...]]:
    """Return a tuple of (lock file, lock command, install steps, prune steps).

    The lock command creates the lock file and is only set if that is missing. The prune steps
    remove the development dependencies.
    """
    parent_workspace = find_workspace(application, manifest)
    lock = (
        workspace.require_lock_file(parent_workspace)
        if parent_workspace
        else application.find_first(*MANAGERS)
    )
    root_manifest = (
        parent_workspace.root.read_table("package.json") if parent_workspace else manifest
    )
    if lock is not None:
        install, prune = MANAGERS[lock]
        install_steps: tuple[str, ...] = (install,)
        # A preinstall script that runs `only-allow` to check the package manager would contact the
        # registry.
        if "only-allow" in str((root_manifest.get("scripts") or {}).get("preinstall")):
            install_steps = ("npm pkg delete scripts.preinstall", install)
        # `pnpm prune` would remove the workspace members.
        if parent_workspace and lock == "pnpm-lock.yaml":
            prune = f"CI=true {install} --prod --ignore-scripts"
        return lock, "", install_steps, (prune,)
    if not manifest.get("dependencies") and not manifest.get("devDependencies"):
        return None, "", (), ()
    if uses_bun(application, manifest):
        # By default, older versions of Bun write a lock file that only Bun can read.
        lock_command = "bun install --save-text-lockfile --lockfile-only"
        install = "bun install"
        _, prune = MANAGERS["bun.lock"]
    else:
        lock_command = "npm install --package-lock-only --ignore-scripts --no-audit --no-fund"
        install = "npm install --no-audit --no-fund"
        _, prune = MANAGERS["package-lock.json"]
    return None, lock_command, (install,), (prune,)


def find_workspace(application: Application, manifest: dict[str, Any]) -> Workspace | None:
    """Return the enclosing workspace if the application needs anything from it."""
    needs_workspace = (
        manifest.get("dependencies")
        or manifest.get("devDependencies")
        or "build" in (manifest.get("scripts") or {})
    )
    return application.workspaces.get("node") if needs_workspace else None


def list_build_steps(
    has_build_script: bool, parent_workspace: Workspace | None, lock: str | None
) -> tuple[str, ...]:
    """Return steps that build any required workspace members and then the application."""
    command = "bun run build" if lock == "bun.lock" else "npm run build"
    if parent_workspace is None:
        return (command,) if has_build_script else ()
    directories: list[str] = []
    for directory in workspace.find_required_members(parent_workspace):
        manifest = parent_workspace.root.read_table(f"{directory}/package.json")
        if "build" in (manifest.get("scripts") or {}):
            directories.append(directory)
    if has_build_script:
        directories.append(parent_workspace.member)
    return tuple(f"(cd {shlex.quote(directory)} && {command})" for directory in directories)


def build_copy_steps(parent_workspace: Workspace | None) -> tuple[str, ...]:
    """Return the steps that copy the application into the package.

    A workspace is copied in full because its members refer to each other through relative symlinks.
    """
    if parent_workspace is None:
        return ('cp -R . "$out/app"',)
    member = shlex.quote(parent_workspace.member)
    # Some programs only search the member's own node_modules directory, so a step links it.
    node_modules = shlex.quote(f"{parent_workspace.member}/node_modules")
    return (
        (
            f"[ -e {node_modules} ] || [ ! -e node_modules ] || ln -s "
            f"{parent_workspace.path_to_root}/node_modules {node_modules}"
        ),
        'cp -R . "$out/workspace"',
        f'ln -s workspace/{member} "$out/app"',
        f"cd {member}",
    )


def get_bin_directory(lock: str | None, parent_workspace: Workspace | None) -> str:
    """Return the directory that contains the executables of the dependencies."""
    return (
        "workspace/node_modules/.bin"
        if parent_workspace is not None and lock != "pnpm-lock.yaml"
        else "app/node_modules/.bin"
    )


def needs_dev_dependency(manifest: dict[str, Any], program: str, command: str) -> bool:
    """Return whether the start command needs a development dependency, such as ts-node."""
    words = {program, *re.findall(r"[\w@./-]+", command)}
    words |= {word.removesuffix("/register").rpartition(".bin/")[2] for word in words}
    # These packages install ts-node as a dependency.
    if "ts-node" in words:
        words |= {"ts-node-dev", "tsnd"}
    names = [
        name for name in manifest.get("devDependencies") or {} if not name.startswith("@types/")
    ]
    return any(name in words or name.rpartition("/")[2] in words for name in names)


def get_framework_port(dependencies: Collection[str]) -> Port | None:
    """Return the port for frameworks that generate a server, which reads PORT."""
    frameworks = ("nuxt", "@remix-run/serve", "@react-router/serve", "@sveltejs/adapter-node")
    if any(name in dependencies for name in frameworks):
        return Port(number=3000, variable="PORT")
    return None


def describe_framework(manifest: dict[str, Any]) -> str:
    """Return a phrase such as " with Express", or an empty string if no framework is known."""
    frameworks = {
        "next": "Next",
        "@nestjs/core": "Nest",
        "express": "Express",
        "fastify": "Fastify",
        "koa": "Koa",
        "nuxt": "Nuxt",
        "hono": "Hono",
    }
    dependencies = manifest.get("dependencies") or {}
    for name, title in frameworks.items():
        if name in dependencies:
            return f" with {title}"
    return ""
