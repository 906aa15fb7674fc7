"""Parse the lock files of Python package managers.

Each format has its own module.
"""
