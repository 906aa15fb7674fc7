"""Where a depot is unless an option names another. The help of many commands shows it, and they need nothing else of routes.py."""

from typing import Final

DEFAULT_PORT: Final = 9636
DEFAULT_URL: Final = f"http://127.0.0.1:{DEFAULT_PORT}"  # a depot on this host
