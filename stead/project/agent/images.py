"""Agent operations for an application that runs as an image."""

from __future__ import annotations

import asyncio

from hart.ident import Ident
from hart.image import unsaved
from hart.image.rules import UnsavedData
from hart.image.settings import read_image_settings
from hart.installed.tree import InstalledTree
from stead.project.agent_protocol.operations import FindUnsavedData, PrepareImage
from supervisor.backups import databases
from supervisor.client.local_root import ROOT
from supervisor.service.data.image import prepare_update


def find_unsaved_data(request: FindUnsavedData) -> list[UnsavedData]:
    image = read_image_settings(databases.find_package(request.service).metadata)
    data = unsaved.find_unsaved_data(ROOT.service(request.service), image) if image else None
    return [data] if data else []


def prepare_image(request: PrepareImage) -> None:
    tree = InstalledTree(ROOT)
    package = tree.get(Ident.parse(request.release))
    asyncio.run(prepare_update(tree, request.service, Ident.parse(request.current), package))


OPERATIONS = (find_unsaved_data, prepare_image)
