"""Plan and apply the secrets of a fleet file, and their readers.

versions.py chooses the version of each value, and password_overlap.py how a shared password changes.
plan.py turns the file and the ring's state into the typed steps of actions.py.
apply/secret_requests.py carries them out.
"""
