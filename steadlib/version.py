"""The version of Stead.

This module is separate from about.py, whose imports would increase the memory use of the holder.
"""

from typing import Final

VERSION: Final = "0.6.0"  # This must match pyproject.toml.
