"""DNS providers, which publish ACME challenge responses as TXT records.

Only the order subprocess imports their client libraries.
"""
