"""The package format: idents, keys, artifacts, installed packages, templates and configuration.

This package imports no other component of Stead except the shared library.
"""

from steadlib.compat import former_paths

former_paths.install()
