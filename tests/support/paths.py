"""The paths of the repository root and of the test vectors."""

from pathlib import Path
from typing import Final

PROJECT: Final = Path(__file__).parents[2]
VECTORS: Final = PROJECT / "tests" / "vectors"
