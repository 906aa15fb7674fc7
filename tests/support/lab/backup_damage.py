"""Shell snippets that damage the restic backup repository on a test host.

A pack is one of the files in which restic stores the backed-up data.
"""

from __future__ import annotations

from tests.support.lab.backup_paths import name_repository

LARGEST_PACK = f'"$(ls -S /var/backups/stead/{name_repository()}/data/*/* | head -1)"'
CORRUPT_PACK = f"dd if=/dev/zero bs=512 seek=2000 count=1 conv=notrunc of={LARGEST_PACK}"
