"""Judge whether a fleet is what its declaration says, and whether its hosts and services work.

Each module of checks tests one kind of requirement, and core/ turns their results into the
verdict. symptoms/ finds the failures that become incidents, and summaries/ ranks hosts and groups.
"""
