"""The package plan: its data model, its two file formats and its directory."""

from steadlib.compat.former_paths import make_forwarding_getattr

__getattr__ = make_forwarding_getattr("builder.plan.model")
