"""A fake cloud provider named "shelf", which test_second_cloud.py loads as a plugin."""
