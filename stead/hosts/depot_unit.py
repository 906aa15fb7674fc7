"""The systemd unit and the directories of the depot that Stead runs on a host of a fleet."""

from typing import Final

DEPOT_UNIT: Final = "stead-depot"
DEPOT_DATA_DIR: Final = "/var/lib/stead-depot"
DEPOT_SETTINGS_DIR: Final = "/etc/stead-depot"
PRIVATE_OPTION: Final = "--private"
UNIT_MARK: Final = "# Managed by stead apply."
