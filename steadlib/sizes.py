"""Format byte counts.

The holder imports this module. It must therefore not depend on third-party packages.
"""

from steadlib.limits import GIB, KIB, MIB


def format_size(size: float, *, precise: bool = False) -> str:
    """Format a size such as `1.5 GiB`.

    The number has one decimal place, or four significant digits if `precise` is true.
    """
    for unit, factor in (("TiB", 1024 * GIB), ("GiB", GIB), ("MiB", MIB), ("KiB", KIB)):
        if size >= factor:
            number = format(size / factor, ".4g" if precise else ".1f")
            return f"{number.removesuffix('.0')} {unit}"
    return f"{round(size)} bytes"
