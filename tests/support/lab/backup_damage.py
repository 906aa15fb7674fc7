"""DESCRIBE ME."""

from __future__ import annotations

LARGEST_PACK = '"$(ls -S /var/backups/stead/greeter/data/*/* | head -1)"'
CORRUPT_PACK = f"dd if=/dev/zero bs=512 seek=2000 count=1 conv=notrunc of={LARGEST_PACK}"
