"""Where the backups of a project are: a folder of the host with the data, a folder of another host, or a bucket. Pure."""

from __future__ import annotations

import re
from typing import Final, Literal

from hart.dataclass import dataclass
from hart.errors import FormatError

DEFAULT: Final = "/var/backups/stead"
FOLDER: Final = r"/[\w./@+-]*"
FORMS: Final[dict[Literal["folder", "host", "bucket"], re.Pattern[str]]] = {
    "folder": re.compile(rf"()({FOLDER})"),
    "bucket": re.compile(r"()(s3://[\w.-]+[\w./-]*|https?://[\w.:-]+/[\w./-]+)"),
    "host": re.compile(rf"(\w[\w.@-]*(?::\d+)?):({FOLDER})"),
}


@dataclass(frozen=True, slots=True)
class BackupPlace:
    """Each service has its own repository of restic below `path`."""

    kind: Literal["folder", "host", "bucket"]
    login: str
    path: str

    @classmethod
    def parse(cls, text: str) -> BackupPlace:
        for kind, form in FORMS.items():
            if found := form.fullmatch(text or DEFAULT):
                return cls(kind, found[1], found[2].rstrip("/"))
        forms = "/FOLDER, USER@HOST:/FOLDER, s3://BUCKET/PREFIX or https://SERVER/BUCKET/PREFIX"
        raise FormatError(f"place of backups {text[:80]!r}", "has none of the known forms", next=f"write {forms}")

    def repository(self, service: str) -> str:
        """As restic names it. The configuration of SSH beside the key says which host `backups` is."""
        prefix = {"folder": "", "host": "sftp:backups:", "bucket": "s3:"}[self.kind]
        return f"{prefix}{self.path.replace('s3://', 's3.amazonaws.com/')}/{service}"
