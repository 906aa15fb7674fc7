"""Support for earlier releases of Stead."""
