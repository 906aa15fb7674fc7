"""Point-in-time restore of service groups, including their history and the preview."""
