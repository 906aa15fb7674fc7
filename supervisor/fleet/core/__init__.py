"""The fleet's stored values, and the rules that decide what its hosts do."""
