"""The released modules that have moved, in the format of steadlib/compat/former_paths.py."""

MOVED = """
steadlib -> steadlib.compat: former_paths legacy_text moved_modules
steadlib.cli -> steadlib.cli: given_file=file_arguments
steadlib.clouds -> steadlib.clouds: table=registry
steadlib.linux -> steadlib.linux: left_processes=leftover_processes
steadlib.server -> steadlib.server: places=connection_slots
steadlib.timing -> steadlib.schedules: schedule time_zone
"""
