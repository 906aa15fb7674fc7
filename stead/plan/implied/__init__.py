"""The settings that a fleet file implies without stating them. complete.py is the entry point."""
