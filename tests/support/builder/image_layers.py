"""DESCRIBE ME."""

from __future__ import annotations

import io

from builder.image.flatten import FlatImage
from tests.support.packages.oci_archive import (
    make_layer,
)


def merge(*layers) -> FlatImage:
    return FlatImage(io.BytesIO(make_layer(*members)) for members in layers)
