"""A helper that builds container image file systems in memory."""

from __future__ import annotations

import io

from builder.image.flatten import FlatImage
from tests.support.packages.oci_archive import (
    make_layer,
)


def merge_layers(*layers) -> FlatImage:
    """Flatten the layers, each a list of tar members, from the lowest to the highest."""
    return FlatImage(io.BytesIO(make_layer(*members)) for members in layers)
