"""Requests and replies for `stead file`, which distributes files to a service group's members."""

from msgspec import UNSET, Struct, UnsetType, field

from steadlib.limits import COMMAND_WAIT_S
from supervisor.base.control.messages import Duration, GroupRequest, OperatorRole, Revision


class FileVersion(Struct):
    group: str
    name: str
    version: int


class UploadResult(FileVersion):
    size: int
    changed: bool  # False if an identical file was already stored.
    hosts: int | UnsetType = UNSET  # The number of members, if the request waited for them.
    # The members that have not acknowledged the file.
    awaited_members: list[str] | UnsetType = field(name="silent", default=UNSET)


class StoredFile(Struct):
    name: str
    version: int
    size: int
    at: str | None  # The time of the upload.
    by: str  # The user who uploaded the file.
    blake2b: str


class FileList(Struct):
    group: str
    rows: list[StoredFile]
    errors: list[str] = field(name="troubles")  # Error messages for the files that cannot be read.


class UploadFile(GroupRequest[UploadResult], tag="file upload"):
    required_role = OperatorRole.OPERATE
    name: str
    data: bytes
    version: Revision | None = None
    wait_s: Duration = COMMAND_WAIT_S
    awaits_trial: bool = False  # Whether to also wait while a crash would roll the change back.


class ListFiles(GroupRequest[FileList], tag="file list"):
    required_role = OperatorRole.VIEW


class RemoveFile(GroupRequest[FileVersion], tag="file remove"):
    required_role = OperatorRole.OPERATE
    name: str
