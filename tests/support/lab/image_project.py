"""DESCRIBE ME."""

from __future__ import annotations

import shutil

from tests.support.lab.deployments import QUICK
from tests.support.lab.laptop import Laptop
from tests.support.packages.image_application import write_application
from tests.support.packages.oci_archive import Member


def create_project(laptop: Laptop, settings: str = "", *members: Member, **config) -> None:
    laptop.create("greeter", QUICK + settings)
    shutil.rmtree(laptop.folder / "habitat")
    write_application(laptop.folder / "image.tar", "one", *members, **config)
    laptop.commit()
