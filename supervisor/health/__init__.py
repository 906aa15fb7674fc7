"""Judge whether a fleet is what its declaration says, and whether its hosts and services work.

The `*_checks.py` modules test one kind of requirement each, and core/ turns their results into the
verdict. symptoms/ finds the failures that become incidents, and summaries/ ranks hosts and groups.
"""
