"""Where the project and the data of its tests are, whatever folder a test is in."""

from pathlib import Path
from typing import Final

PROJECT: Final = Path(__file__).parents[2]
VECTORS: Final = PROJECT / "tests" / "vectors"
