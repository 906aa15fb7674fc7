"""Validation of the `--join shelf:...` argument for the fake `shelf` cloud provider."""

from steadlib.errors import UsageError


def check(text):
    if text != "members":
        raise UsageError(f"--join shelf:{text}", "is not known", next="--join shelf:members")
