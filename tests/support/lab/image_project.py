"""A test project whose application is a container image."""

from __future__ import annotations

import shutil

from tests.support.lab.deployments import FAST_ROLLOUT
from tests.support.lab.laptop import Laptop
from tests.support.packages.image_application import write_application
from tests.support.packages.oci_archive import Member


def create_project(laptop: Laptop, settings: str = "", *members: Member, **config) -> None:
    """Create and commit a project that has an OCI archive, image.tar, instead of a build plan.

    `settings` is added to stead.toml, `members` are extra files in the image, and `config`
    overrides the image's configuration.
    """
    laptop.create("greeter", FAST_ROLLOUT + settings)
    shutil.rmtree(laptop.folder / "habitat")
    write_application(laptop.folder / "image.tar", "one", *members, **config)
    laptop.commit()
