"""Write package archives reproducibly, and read them within resource limits."""

from steadlib.compat.former_paths import make_forwarding_getattr

__getattr__ = make_forwarding_getattr("hart.archive.extract")
