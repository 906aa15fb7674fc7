"""The findings of a build that no later check would notice.

An ordinary build only warns about them. A build for a fleet fails, unless `--accept` names them.
"""

from enum import StrEnum


class Fault(StrEnum):
    MISSING_FILES = "missing-files"  # Git has not fetched a file, or pip has not generated it.
    MISSING_SOFTWARE = "missing-software"  # A job or a hook needs something that hosts do not get.
    OMITTED_SECRETS = "omitted-secrets"  # The service lacks a secret that is not packaged.
    PLAN_MISTAKES = "plan-mistakes"  # A part of the plan does not do what it says.
    PRIVATE_FILES = "private-files"  # An image may get credentials or a local database.
    TEMPORARY_DATA = "temporary-data"  # The program keeps a database in /tmp.
    YANKED_PACKAGES = "yanked-packages"
