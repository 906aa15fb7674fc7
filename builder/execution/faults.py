"""The findings of a build that no later check would notice.

An ordinary build only warns about them. A build for a fleet fails, unless `--accept` names them.
"""

from enum import StrEnum


class Fault(StrEnum):
    MISSING_FILES = "missing-files"  # Git has not fetched a submodule or the content of a file.
    PRIVATE_FILES = "private-files"  # An image may get credentials or a local database.
    TEMPORARY_DATA = "temporary-data"  # The program keeps a database in /tmp.
    YANKED_PACKAGES = "yanked-packages"
