"""The builder, which turns a plan into a signed package."""
