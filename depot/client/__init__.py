"""The depot client, which queries, downloads, installs and publishes packages."""
