"""Detect PHP applications, which are served by PHP's built-in web server."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from builder.detect.application import Application, Detected, Finding, Port, StartCommand
from builder.detect.configuration import assets
from builder.detect.docker_and_procfile import declared
from builder.detect.runtime_version import build_runtime_dependency

# The router script controls what the server publishes. It is stored next to the plan and copied
# into the package.
ROUTER = "router.php"
# In the default location, sessions would be readable by other services and lost on reboot.
SERVER_COMMAND = "php -d session.save_path={data}/php-sessions -S"
WORKERS = 8  # By default, the server handles only one request at a time.
AUTOLOADER = re.compile(r"vendor/autoload\.php")
DOCUMENT_ROOTS = ("public", "web", "www", "htdocs", "html", ".", "src")


def detect(application: Application) -> Detected | None:
    """Detect a PHP application, or return None if there is no index.php."""
    document_roots = [
        directory
        for directory in DOCUMENT_ROOTS
        if application.has("index.php" if directory == "." else f"{directory}/index.php")
    ]
    if not document_roots:
        return None
    document_root = document_roots[0]
    index = "index.php" if document_root == "." else f"{document_root}/index.php"
    composer = application.read_table("composer.json") if application.has("composer.json") else {}
    # The dependencies are vendored in the repository.
    is_vendored = application.has("vendor/autoload.php")
    lock = application.find_first("composer.lock")
    # Packages are named "vendor/name". Other requirements are PHP itself and its extensions.
    needs_downloads = not is_vendored and any("/" in name for name in composer.get("require", {}))
    runs_composer = needs_downloads or (
        not is_vendored and needs_generated_files(application, composer)
    )
    build_steps: tuple[str, ...] = ()
    if runs_composer:
        build_steps = (
            "composer install --no-dev --no-interaction --no-progress --optimize-autoloader",
        )
    install_steps = ['cp -R . "$out/app"']
    files: dict[str, str] = {}
    findings: list[Finding] = []
    declared_start = declared.find_start(application, "php")
    if declared_start and declared_start.command.startswith("php "):
        command = declared_start.command.replace("php -S", SERVER_COMMAND, 1)
        start = replace(declared_start, command=command)
    else:
        command = f"{SERVER_COMMAND} {{host}}:{{port}} -t {document_root} {{prefix}}/{ROUTER}"
        start = StartCommand(command=command, note=index)
        install_steps.append(f'cp "$plan_dir/{ROUTER}" "$out/"')
        files[ROUTER] = Path(__file__).with_name(ROUTER).read_text("utf-8")
        warning = (
            f"runs on PHP's built-in web server with {WORKERS} workers, each of which handles "
            "one request at a time"
        )
        findings.append(Finding(what=warning, key="[environment.set]"))
    return Detected(
        kind="PHP application",
        file="composer.json" if composer else index,
        version=str(composer.get("version") or ""),
        description=str(composer.get("description") or ""),
        runtime=build_runtime_dependency(
            "php", (application,), (composer.get("require") or {}).get("php")
        ),
        lock_file=lock if needs_downloads else None,
        lock_command="composer update --no-install" if needs_downloads and not lock else "",
        build=build_steps,
        install=tuple(install_steps),
        start=start,
        environment={"PHP_CLI_SERVER_WORKERS": str(WORKERS)},
        files=files,
        pre_start_command=declared.find_release_command(application),
        port=Port(number=8000),
        assets=assets.find_framework_assets(composer.get("require") or {}),
        source_suffixes=(".php",),
        tool_caches=("composer",) if needs_downloads and not lock else (),
        findings=tuple(findings),
    )


def needs_generated_files(application: Application, composer: dict[str, Any]) -> bool:
    """Return whether `composer install` is needed even without dependencies.

    The program may rely on the autoloader or on files that an install script creates.
    """
    scripts = {"post-install-cmd", "pre-install-cmd", "post-autoload-dump"}.intersection(
        composer.get("scripts") or {}
    )
    return bool(composer) and bool(
        "autoload" in composer or scripts or application.search(AUTOLOADER, ".php")
    )
