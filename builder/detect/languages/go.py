"""Detect Go programs."""

from __future__ import annotations

import re
from pathlib import PurePosixPath

from builder.detect import compiled_program, toolchains, workspace
from builder.detect.application import Application, Detected, Finding, Port
from builder.detect.choice import choose_program
from builder.detect.port import detect_port
from builder.detect.release import adapt_release_command

MAIN_PACKAGE = re.compile(r"^package main\b[\s\S]*^func main\(\)", re.MULTILINE)
# Matches the Gin framework's `router.Run()`, which listens on port 8080 by default.
GIN_RUN = re.compile(r"\.Run\(\)")
# Captures "cmd/app" in the GoReleaser setting `main: ./cmd/app`.
GORELEASER_MAIN = re.compile(r"""^\s*(?:-\s*)?main:\s*["']?(?:\./)?([\w./-]+)""", re.MULTILINE)


def detect(application: Application) -> Detected | None:
    """Detect a Go program, or return None if there is no main package."""
    main_packages = {
        str(PurePosixPath(path).parent): (path, text)
        for path, text in application.iter_sources(".go")
        if MAIN_PACKAGE.search(text)
    }
    main_packages = main_packages or find_goreleaser_programs(application)
    if not main_packages or workspace.is_bare_root(application, "go"):
        return None
    go_mod = application.text("go.mod")
    module = re.search(r"^module\s+(\S+)", go_mod, re.MULTILINE)
    module_names: list[str] = []  # This has at most one entry.
    if module:
        # The program is named after the module path's last component, ignoring a version like v2.
        parts = [part for part in PurePosixPath(module[1]).parts if not re.fullmatch(r"v\d+", part)]
        module_names = parts[-1:]
    directory = choose_program(
        application,
        list(main_packages),
        noun="programs",
        preferred=(".", *module_names, application.name),
        texts=[text for _, text in main_packages.values()],
    )
    file, _ = main_packages[directory]
    package = "." if directory == "." else f"./{directory}"
    needs_downloads = "require" in go_mod and not any(
        path.startswith("vendor/") for path in application.files
    )
    lock = application.find_first("go.sum") if needs_downloads else None
    build_command = f'go build -trimpath -buildvcs=false -o "$name.bin" {package}'
    if not module:
        build_command = f"GO111MODULE=off {build_command}"
    findings: tuple[Finding, ...] = ()
    if len(main_packages) > 1:
        message = f"the main package is {directory}"
        findings = (Finding(what=message, file=file, key="[steps] build", guessed=True),)
    detected = Detected(
        kind="Go program",
        file="go.mod" if module else file,
        toolchain=toolchains.choose_for_go(application),
        lock_file=lock,
        lock_command="go mod tidy" if needs_downloads and not lock else "",
        build=(build_command,),
        install=('cp "$name.bin" "$out/bin/$name"',),
        start=compiled_program.infer_start(application, ".go"),
        pre_start_command=adapt_release_command(
            application, names=(*module_names, application.name, PurePosixPath(directory).name)
        ),
        port=detect_port(application, ".go") or find_gin_port(application),
        tool_caches=("go",),
        findings=findings,
    )
    parent_workspace = application.workspaces.get("go")
    detected = compiled_program.add_source_settings(application, detected, ".go")
    return (
        workspace.adapt_to_workspace(detected, parent_workspace) if parent_workspace else detected
    )


def find_gin_port(application: Application) -> Port | None:
    """Return Gin's default port if the program starts Gin without an address."""
    call = application.search(GIN_RUN, ".go")
    return Port(number=8080, place=call.location) if call else None


def find_goreleaser_programs(application: Application) -> dict[str, tuple[str, str]]:
    """Return the main packages that GoReleaser builds, as {directory: (file, source code)}.

    A library may keep its programs in an examples directory, which the normal search skips.
    """
    file = application.find_first(".goreleaser.yaml", ".goreleaser.yml")
    directories = {
        path.removesuffix("/main.go")
        for path in GORELEASER_MAIN.findall(application.text(file or ""))
    }
    files = {
        str(PurePosixPath(path).parent): path
        for path, text in application.texts.items()
        if path.endswith(".go") and MAIN_PACKAGE.search(text)
    }
    return {
        directory: (files[directory], application.text(files[directory]))
        for directory in directories
        if directory in files
    }
