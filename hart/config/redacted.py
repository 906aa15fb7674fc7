"""What is shown in place of a value that is not declared harmless. schema.py decides which values these are."""

REDACTED = "***"
