"""The wire format, requests and replies that a project command and its agents exchange."""
