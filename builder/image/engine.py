"""Find a working image builder, and compose its commands."""

from __future__ import annotations

import re
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from msgspec import Struct

from builder.plan.model import Image
from hart.toml import dumps, loads
from steadlib.errors import NotFoundError, UsageError
from steadlib.files import translate_os_errors
from steadlib.linux.program import run_program

ENGINES: Final = ("docker", "podman", "buildah")
CHOICE_VARIABLE: Final = "STEAD_IMAGE_BUILDER"
PROBE_TIMEOUT_S: Final = 30.0  # Docker Desktop needs several seconds to wake up.
REGISTRIES_VARIABLE: Final = "CONTAINERS_REGISTRIES_CONF"
SEARCH_KEY: Final = "unqualified-search-registries"


class Engine(Struct, frozen=True):
    """An installed Docker, Podman or Buildah."""

    name: str
    program: str
    has_buildx: bool = False

    def compose_build(
        self, image: Image, src: Path, platform: str, tag: str, options: Sequence[str] = ()
    ) -> list[str]:
        """Return the command that builds an image from the application in `src`."""
        command = [self.program, "build", f"--platform={platform}"]
        if self.name != "docker":
            command += ["--layers", "--format=docker"]  # The OCI format has no HEALTHCHECK.
        elif self.has_buildx:
            command.insert(1, "buildx")
            command.append("--load")
        command += [f"--build-arg={name}={value}" for name, value in image.args.items()]
        if image.target:
            command.append(f"--target={image.target}")
        return [
            *command,
            *options,
            f"--tag={tag}",
            f"--file={src / image.dockerfile}",
            str(src / image.context),
        ]

    def compose_export(self, tag: str, archive: str, options: Sequence[str] = ()) -> list[str]:
        if self.name == "buildah":
            return [self.program, "push", "--quiet", tag, f"docker-archive:{archive}"]
        return [self.program, "save", *options, "--output", archive, tag]

    def select_platform(self, platform: str, environ: Mapping[str, str]) -> list[str]:
        """Return the export options for a pulled image, which may have several platforms.

        Docker's containerd store would look for its own platform. The option is new in Docker 28.
        """
        if self.name != "docker":
            return []
        command = [self.program, "save", "--help"]
        usage = run_program(command, environ=environ, timeout_s=PROBE_TIMEOUT_S).text
        return [f"--platform={platform}"] if "--platform" in usage else []

    def prepare_environment(self, environ: Mapping[str, str], work_dir: Path) -> dict[str, str]:
        """Return the user's variables, adapted so that short names refer to Docker Hub."""
        if self.name == "docker":
            return dict(environ)
        candidates = (
            Path(environ.get(REGISTRIES_VARIABLE) or environ.get("REGISTRIES_CONFIG_PATH", "")),
            Path(environ.get("HOME", "/"), ".config/containers/registries.conf"),
            Path("/etc/containers/registries.conf"),
            Path(self.program).resolve().parent.parent / "etc/containers/registries.conf",
        )
        adapted = work_dir / "registries.conf"
        with translate_os_errors(adapted):
            path = next(filter(Path.is_file, candidates), None)
            settings = loads(path.read_text(), thing=str(path)) if path else {}
            searched = settings.get(SEARCH_KEY)
            # Leave the obsolete format alone, and a list that deliberately omits Docker Hub.
            if "registries" in settings or (searched and "docker.io" not in searched):
                return dict(environ)
            adapted.write_text(dumps(settings | {SEARCH_KEY: ["docker.io"]}))
        return {**environ, REGISTRIES_VARIABLE: str(adapted)}


def is_disabled(environ: Mapping[str, str]) -> bool:
    return environ.get(CHOICE_VARIABLE) == "none"


def find_engine(environ: Mapping[str, str]) -> Engine:
    """Return the first builder that works, or raise NotFoundError."""
    choice = environ.get(CHOICE_VARIABLE, "")
    if choice not in ("", "none", *ENGINES):
        raise UsageError(CHOICE_VARIABLE, f"must be {', '.join(ENGINES)} or none")
    reasons = [f"{CHOICE_VARIABLE} is {choice}"] if choice else []
    for name in ENGINES:
        program = shutil.which(name, path=environ.get("PATH"))
        if program is None or choice not in ("", name):
            continue
        result = run_program([program, "info"], environ=environ, timeout_s=PROBE_TIMEOUT_S)
        if not result.ok:
            # The last line of some Docker versions does not give the cause.
            match = re.search(rb"(?m)^ERROR: (.+)", result.output + b"\n" + result.error_output)
            reason = match[1].decode(errors="replace") if match else result.reason
            reasons.append(f"`{name} info` failed: {reason}")
        elif name != "docker":
            return Engine(name, program)
        elif "buildahVersion" in result.text:  # The command is an alias of Podman.
            return Engine("podman", program)
        else:
            buildx = [program, "buildx", "version"]
            has_buildx = run_program(buildx, environ=environ, timeout_s=PROBE_TIMEOUT_S).ok
            return Engine(name, program, has_buildx)
    raise NotFoundError(
        "image builder",
        "; ".join(reasons) or "Docker, Podman and Buildah are not installed",
        next="install or start Docker, Podman or Buildah",
        no_engine=True,
    )
