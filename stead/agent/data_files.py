"""The agent operation that lists the files in which a project's application has stored data."""

from itertools import chain, islice
from typing import Final

from hart.image.store import ImageStore
from hart.runtime.local_files import NOT_DATA
from stead.hosts.fleet_operations import ListDataFiles
from supervisor.backups.data_directory import DataDirectory
from supervisor.client.local_root import ROOT
from supervisor.model.backups.tasks import get_private_dir

LISTED_FILES_MAX: Final = 100


def list_data_files(request: ListDataFiles) -> list[str]:
    """List up to `LISTED_FILES_MAX` files in an application's data directory and layers."""
    data = DataDirectory.locate(get_private_dir(ROOT, request.service), request.service)
    names = (name for name in data.list_files() if not NOT_DATA.match(name))
    unsaved = map(ascii, ImageStore(ROOT.service(request.service)).list_data())
    return list(islice(chain(names, unsaved), LISTED_FILES_MAX))


OPERATIONS = (list_data_files,)
