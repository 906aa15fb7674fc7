"""The builder, which turns a plan into a signed package."""

from steadlib.compat import former_paths

former_paths.install()
