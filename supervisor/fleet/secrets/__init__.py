"""The hosts' part of a fleet's secrets: storing values, and making readers follow roles."""
