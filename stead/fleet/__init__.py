"""Apply a fleet file, which declares the services of a whole ring."""
