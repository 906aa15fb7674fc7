"""The supervisor, which runs one host's services and coordinates changes with other hosts."""

from steadlib.compat import former_paths

former_paths.install()
