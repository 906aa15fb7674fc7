"""Run code in a local time zone other than UTC."""

import time
from contextlib import contextmanager

import pytest


@contextmanager
def five_hours_behind_utc():
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("TZ", "EST5")
            time.tzset()
            yield
    finally:
        time.tzset()
