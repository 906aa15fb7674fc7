"""Plan the secrets of a fleet file, and the hosts that can read them.

- versions.py chooses the version of each value.
- password_overlap.py plans how a shared password changes without a refused login.
- plan.py turns the file and the ring's state into the typed actions of actions.py.
- apply/secret_requests.py carries them out.
"""
