"""The request context, rendering and macros that the pages of all features share."""
