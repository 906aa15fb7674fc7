"""The parts of the host bundle. `stead up` builds each as its own archive, and a release as one."""

from typing import Final

BASE: Final = "base"  # Every host needs this part.
PROXY: Final = "web-server"
TUNNEL: Final = "private-network"
PACKAGES: Final = {BASE: ("stead", "backup"), PROXY: (PROXY,), TUNNEL: (TUNNEL,)}
TITLES: Final = {BASE: "the host bundle", PROXY: "the reverse proxy", TUNNEL: "the tunnel"}
