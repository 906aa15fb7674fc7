"""Report what this host sees of one service's directory on a share.

    python3 -I -S probe.py REQUEST

Any access to a share may block forever, so the supervisor runs this file as a process, every few
seconds. It therefore imports only a few standard modules. The request and the result are the JSON
forms of `ProbeRequest` and `Probe` in supervisor/fleet/core/shared_data_rules.py.

The service's directory on the share has these entries, which only root can reach:

    identity       a random name for the directory, and the ID of the service's user
    data/          the files. The share is *attached* while this is mounted on the data directory.
    hosts/ID       a random *challenge*, which a host writes for the others to find
    incoming/ID/   a host's own files, before they are added to data/
    scratch/       the files that a restore stages
    replaced-*/    the files that a restore has replaced
    closed         the ID of the host that is taking the files off the share, or has done so

An NFS client caches the results of lookups, but asks the server whenever it opens a file or a
directory. Each directory is therefore listed before a file in it is read.
"""

# ruff: noqa: PTH103, PTH105, PTH116, PTH118, PTH121, PTH208  pathlib imports slowly.

import json
import os
import re
import sys

IDENTITY, DATA, HOSTS, INCOMING, CLOSED = "identity", "data", "hosts", "incoming", "closed"
SCRATCH = "scratch"
DIRECTORY_SUFFIX = ".files"  # This follows the fleet's name. Its backups may be on the same share.
ENTRIES_MAX = 500  # A share may have millions of files, of which a probe looks at the first ones.
RECORD_MAX = 256
SQLITE_HEADER = b"SQLite format 3\0"
TEST_OWNER = 4093
# An NFS client renames an open file like this instead of deleting it.
DELETED_FILE = re.compile(r"\.nfs[0-9a-f]{16,}")
ATTACHED_PATH = re.compile(rf"{re.escape(DIRECTORY_SUFFIX)}/[^/]+/{DATA}(//deleted)?$")


def read_mounts() -> dict[str, bool]:
    """Return for each mount point whether it has an attached share. This touches no share."""
    mounts = {}
    with open("/proc/self/mountinfo", errors="surrogateescape") as file:
        for line in file:
            head, _, tail = line.partition(" - ")
            root, mount_point = map(_unescape, head.split(" ")[3:5])
            kind, source = tail.split(" ")[:2]
            if kind != "autofs":
                # NFS shows a mounted subdirectory in the source, and other systems in the root.
                mounts[mount_point] = any(map(ATTACHED_PATH.search, (root, source)))
    return mounts


def _unescape(field: str) -> str:
    return re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), field)


def is_mounted_from_share(data_dir: str) -> bool:
    parent, name = os.path.split(data_dir)
    return read_mounts().get(os.path.join(os.path.realpath(parent), name), False)


def is_attached(directory: str, data_dir: str) -> bool:
    if not is_mounted_from_share(data_dir):
        return False
    try:
        return os.path.samefile(data_dir, os.path.join(directory, DATA))
    except OSError:  # For example, the file handle of an earlier mount has become stale.
        return False


def read_record(directory: str, name: str) -> str:
    """Return the text of one of Stead's files on the share, or "" if it does not exist."""
    try:
        os.listdir(directory)
        with open(os.path.join(directory, name), errors="replace") as file:
            return file.read(RECORD_MAX)
    except FileNotFoundError:
        return ""


def write_challenge(directory: str, member_id: str, challenge: str) -> None:
    """Write the challenge. Raise PermissionError unless root can give a file to another user."""
    hosts = os.path.join(directory, HOSTS)
    if read_record(hosts, member_id) == challenge:
        return
    os.makedirs(hosts, exist_ok=True)
    temporary = os.path.join(hosts, f"{member_id}.new")
    with open(temporary, "w") as file:
        file.write(challenge)
    try:
        os.chown(temporary, TEST_OWNER, TEST_OWNER)
    except OSError as error:  # NFSv4 rejects an ID that it cannot map to a name as invalid.
        raise PermissionError from error
    if os.stat(temporary).st_uid != TEST_OWNER:
        raise PermissionError
    os.replace(temporary, os.path.join(hosts, member_id))


def measure_space(data: str) -> dict[str, int | None]:
    usage = os.statvfs(data)
    return {
        "free": usage.f_bavail * usage.f_frsize,
        "size": usage.f_blocks * usage.f_frsize,
        "inodes": usage.f_favail if usage.f_files else None,
    }


def survey_files(data: str, patterns: dict[str, str]) -> dict[str, object]:
    """Look at the first entries of the data, level by level."""
    queue, count, has_files, database = [""], 0, False, ""
    for parent in queue:
        try:
            with os.scandir(os.path.join(data, parent)) as entries:
                for entry in entries:
                    path = parent + entry.name
                    if re.fullmatch(patterns["ignored"], path) or DELETED_FILE.fullmatch(
                        entry.name
                    ):
                        continue
                    count += 1
                    if count > ENTRIES_MAX:
                        return {"is_empty": False, "has_files": True, "database": database}
                    if entry.is_dir(follow_symlinks=False):
                        queue.append(f"{path}/")
                    elif not re.match(patterns["not_data"], path):
                        has_files = True
                        if not database and _is_database(entry, path, patterns):
                            database = ascii(path)[:RECORD_MAX]
        except OSError:
            if not parent:  # Any other directory may have been deleted meanwhile.
                raise
    return {"is_empty": not count, "has_files": has_files, "database": database}


def _is_database(entry: os.DirEntry[str], path: str, patterns: dict[str, str]) -> bool:
    if not re.search(patterns["sqlite"], path) or re.search(patterns["uploads"], path):
        return False
    try:
        with open(os.open(entry.path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
            return file.read(len(SQLITE_HEADER)) == SQLITE_HEADER
    except OSError:
        return False


def inspect(
    *,
    mount_point: str,
    directory: str,
    data_dir: str,
    share_id: str,
    member_id: str,
    challenge: str,
    challenges: dict[str, str],
    patterns: dict[str, str],
) -> dict[str, object]:
    try:
        os.statvfs(mount_point)  # This always asks the server, and triggers an automount.
    except FileNotFoundError:
        return {"fault": "unmounted"}
    if os.path.realpath(mount_point) not in read_mounts():
        return {"fault": "unmounted"}
    if share_id and read_record(directory, IDENTITY).partition(" ")[0] != share_id:
        return {"fault": "foreign"}
    result: dict[str, object] = {"closed_by": read_record(directory, CLOSED) if share_id else ""}
    if share_id and is_attached(directory, data_dir):
        result |= {"is_attached": True, "space": measure_space(data_dir)}
        result |= survey_files(data_dir, patterns)
    else:
        write_challenge(directory, member_id, challenge)
    hosts = os.path.join(directory, HOSTS)
    result["responses"] = {
        expected: read_record(hosts, other_id) == expected
        for other_id, expected in challenges.items()
    }
    return result


def main(request: str) -> None:
    os.umask(0o077)
    try:
        result = inspect(**json.loads(request)) if os.geteuid() == 0 else {"fault": "needs root"}
    except PermissionError:
        result = {"fault": "squashed"}
    except OSError as error:
        result = {"fault": "failing", "error": error.strerror or ""}
    json.dump(result, sys.stdout)


if __name__ == "__main__":
    main(sys.argv[1])
