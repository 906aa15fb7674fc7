"""Shared code for errors, files, console output, HTTP, web pages, Linux and messages."""

from steadlib.compat import former_paths

former_paths.install()
