"""Detect Rust programs, including those in Cargo workspaces."""

from __future__ import annotations

import re
from pathlib import PurePosixPath

from builder.detect import compiled_program, toolchains, workspace
from builder.detect.application import Application, Detected, Port
from builder.detect.choice import choose_program
from builder.detect.port import detect_port
from builder.detect.release import adapt_release_command
from steadlib.errors import PlanError

# Matches code that starts the Rocket web framework.
ROCKET = re.compile(r"rocket::build\(\)|#\[launch\]")


def detect(application: Application) -> Detected | None:
    """Detect a Rust program, or return None if no crate has a binary target."""
    if not application.has("Cargo.toml"):
        return None
    manifest = application.read_table("Cargo.toml")
    if not manifest:
        raise PlanError("Cargo.toml", "is empty", next="restore or remove the file")
    binaries = find_binaries(application)
    if not binaries:
        return None
    package = manifest.get("package", {})
    preferred = (
        str(package.get("default-run", "")),
        str(package.get("name", "")),
        application.name,
    )
    name = choose_program(
        application,
        list(binaries),
        noun="programs",
        preferred=preferred,
        texts=[application.text(path) for path in binaries.values()],
    )
    lock = application.find_first("Cargo.lock")
    parent_workspace = application.workspaces.get("rust")
    port = detect_port(application, ".rs")
    environment = None
    if rocket_launch := application.search(ROCKET, ".rs"):
        port = Port(number=8000, place=rocket_launch.location, variable="ROCKET_PORT")
    if port and port.variable == "ROCKET_PORT":
        environment = {"ROCKET_ADDRESS": "0.0.0.0"}  # noqa: S104  other hosts must reach it
    version = package.get("version")
    build_command = "cargo build --release"
    if lock or parent_workspace:
        build_command += " --locked"
    if parent_workspace:
        build_command += " --target-dir target"
    detected = Detected(
        kind="Rust program",
        file="Cargo.toml",
        version=version if isinstance(version, str) else "",
        description=package["description"] if isinstance(package.get("description"), str) else "",
        toolchain=toolchains.choose_for_rust(
            parent_workspace.root if parent_workspace else application
        ),
        lock_file=lock,
        lock_command="" if lock else "cargo generate-lockfile",
        build=(f"{build_command} --bin {name}",),
        install=(f'cp target/release/{name} "$out/bin/$name"',),
        environment=environment,
        start=compiled_program.infer_start(application, ".rs"),
        pre_start_command=adapt_release_command(application, (name, application.name)),
        port=port,
        tool_caches=("cargo",),
    )
    detected = compiled_program.add_source_settings(application, detected, ".rs")
    return (
        workspace.adapt_to_workspace(detected, parent_workspace) if parent_workspace else detected
    )


def find_binaries(application: Application) -> dict[str, str]:
    """Map the name of each binary target, across all crates, to its source file."""
    binaries: dict[str, str] = {}
    for manifest in application.find_by_name("Cargo.toml"):
        directory = PurePosixPath(manifest).parent
        crate = application.read_table(manifest)
        for entry in crate.get("bin", []):
            binaries[str(entry.get("name"))] = str(
                directory / str(entry.get("path", "src/main.rs"))
            )
        main = str(directory / "src/main.rs")
        if application.has(main) and main not in binaries.values() and "package" in crate:
            binaries[str(crate["package"].get("name"))] = main
        # Cargo also builds src/bin/NAME.rs and src/bin/NAME/main.rs.
        bin_dir = re.escape(str(directory / "src/bin"))
        bin_source = rf"{bin_dir}/[\w-]+(?:\.rs|/main\.rs)"
        for path in application.files:
            if re.fullmatch(bin_source, path) and path not in binaries.values():
                binaries[PurePosixPath(path.removesuffix("/main.rs")).stem] = path
    return binaries
