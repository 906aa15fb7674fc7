"""The optional features, one in each directory. supervisor/feature_list.py attaches them."""
