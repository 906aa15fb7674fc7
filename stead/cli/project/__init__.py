"""Commands that operate on the project in the current directory."""
