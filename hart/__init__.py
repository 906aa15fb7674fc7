"""The package format: idents, keys, artifacts, installed packages, templates and configuration.

This package imports no other component of Stead except the shared library.
"""
