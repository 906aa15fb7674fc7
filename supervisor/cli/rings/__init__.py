"""The commands that manage a ring's members, keys, tokens, lock, leases and snapshots."""
