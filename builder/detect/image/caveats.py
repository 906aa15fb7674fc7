"""Point out Compose settings that behave differently in a plan."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator

from builder.detect.application import Application
from builder.detect.docker_and_procfile.dockerfile import Stage, split_instructions
from builder.detect.image.composition import Composition
from builder.plan.model import Image
from hart.image.settings import is_within


def list_copy_targets(dockerfile: str, stage: Stage) -> list[str]:
    return [
        posixpath.normpath(posixpath.join(stage.workdir, rest.split()[-1].strip('"]')))
        for _, keyword, rest in split_instructions(dockerfile)
        if keyword in ("COPY", "ADD") and rest
    ]


def list_caveats(
    application: Application, image: Image, stage: Stage, composition: Composition
) -> Iterator[str]:
    main = composition.main
    if image.include:
        yield f"[image] include passes {', '.join(image.include)} to the build"
    destinations = list_copy_targets(application.texts.get(image.dockerfile, ""), stage)
    shared = {mount.source for service in composition.foreign for mount in service.volumes} - {""}
    destinations += [mount.target for mount in main.volumes if mount.source in shared]
    for volume in image.volumes:
        if any(is_within(path, volume) for path in destinations):
            yield (
                f"updates do not replace the files in {volume}; if they are code or assets, "
                "remove it from [image] volumes"
            )
    if any(port.is_loopback for port in main.ports):
        yield 'Compose publishes only on loopback; likewise, set host = "127.0.0.1" in default.toml'
    for service in (main, *composition.siblings):
        command = " ".join([*(service.entrypoint or ()), *(service.command or ())])
        if names := sorted(
            set(re.findall(r"\$\{?([A-Za-z_]\w*)", command)) - set(service.environment)
        ):
            yield f"the command of {service.name} takes {', '.join(names)} from [env]"
        for other in composition.foreign:
            if other.name in command.split():
                yield f"if {service.name} uses {other.name} as a host name, change its command"
        if service.working_dir not in ("", image.directory or stage.workdir):
            yield f"{service.name} does not run in its working_dir, {service.working_dir}"
