"""Commands that run on a host and know the files of projects."""
