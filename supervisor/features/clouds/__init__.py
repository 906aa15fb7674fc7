"""Cloud provider integrations, with one subpackage for each provider."""
