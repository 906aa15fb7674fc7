"""The files in PostgreSQL's `var` directory with which an elected standby gets the archived log.

1. Every member has OFFER_FILE while its group has a log archive.
2. The elected member creates REQUEST_FILE. Its server is a running standby without a primary.
3. RESPONSE_DIR appears at once with all its files, and the request is removed. With DONE_FILE, the
   directory has the segments and history files that the standby lacks, if there are any. Otherwise,
   FAILED_FILE has the cause. Both have one line of text.
4. The service deletes the directory.
"""

from __future__ import annotations

from typing import Final

OFFER_FILE: Final = "is-archived"
REQUEST_FILE: Final = "wants-archive"
RESPONSE_DIR: Final = "archived-wal"
DONE_FILE: Final = "DONE"
FAILED_FILE: Final = "FAILED"
