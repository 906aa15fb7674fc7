"""Let a laptop outside the lab's network visit a fleet from inside it.

Such a laptop needs the package indexes, and otherwise reaches its hosts only over SSH. Its commands
load this file through PYTHONPATH, and find the network in LAB_NETWORK.
"""

import os
import sys
from importlib.machinery import PathFinder

VISITS = "stead.apply.outside.visits"


def run_in_lab(function):
    def wrapper(*arguments, **options):
        with open("/proc/thread-self/ns/net") as original, open(os.environ["LAB_NETWORK"]) as lab:
            os.setns(lab)  # New threads and processes inherit it.
            try:
                return function(*arguments, **options)
            finally:
                os.setns(original)

    return wrapper


class VisitsFinder:
    """Wrap `visit_fleet` when a command imports it, so that other commands start as usual."""

    @staticmethod
    def find_spec(name, path, target=None):
        if name != VISITS:
            return None
        spec = PathFinder.find_spec(name, path)
        execute = spec.loader.exec_module

        def execute_and_wrap(module):
            execute(module)
            module.visit_fleet = run_in_lab(module.visit_fleet)

        spec.loader.exec_module = execute_and_wrap
        return spec


sys.meta_path.insert(0, VisitsFinder)
