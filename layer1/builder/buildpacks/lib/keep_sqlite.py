"""Replaces the app's SQLite databases by links to files on its volume. A job runs this before its command.

Usage: keep_sqlite.py VOLUME LIST. find_sqlite.py has written the list.

A volume on a database's own directory would hide what later pushes put there, such as migrations. SQLite resolves a link
before it derives the names of its journal and its write-ahead log, so those are on the volume too. The link to a new
database dangles, because apps create their tables if the file does not exist.
"""

import fcntl
import hashlib
import json
import os
import shutil
import sqlite3
import sys
from contextlib import closing
from pathlib import Path

# The length and the offset of the bytes that SQLite locks for a transaction, or for a connection with a write-ahead log.
LOCKED_BYTES = (512, 1 << 30)


def digest(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def has_journal(path: Path) -> bool:
    journals = (Path(f"{path}{suffix}") for suffix in ("-wal", "-journal"))
    return any(journal.exists() and journal.stat().st_size for journal in journals)


def copy(seed: Path, target: Path, record: Path) -> None:
    partial = target.with_name(f".{target.name}.partial")
    shutil.copyfile(seed, partial)
    with partial.open("rb") as file:
        os.fsync(file.fileno())
    for suffix in ("-wal", "-shm", "-journal"):
        Path(f"{target}{suffix}").unlink(missing_ok=True)
    partial.replace(target)
    # A connection notices that its file was replaced, and refuses to write, unless that file was empty.
    record.write_text(digest(seed) if seed.stat().st_size else "")


def install(seed: Path, target: Path) -> None:
    """The slug's file is the initial content. A later one replaces it only if the app has never written to it."""
    record = target.with_name(f".{target.name}.seed")
    if has_journal(seed):
        with closing(sqlite3.connect(seed)) as connection:
            connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    if not target.exists():
        copy(seed, target, record)
        return

    initial = record.read_text() if record.exists() else ""
    if not initial or initial == digest(seed):
        return
    with target.open("r+b") as file:
        try:
            fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, *LOCKED_BYTES)
        except OSError:
            return
        # Closing another descriptor of the file would release the lock.
        if has_journal(target) or hashlib.file_digest(file, "sha256").hexdigest() != initial:
            record.unlink()
        else:
            copy(seed, target, record)


def link(paths: list[Path], target: Path, slug_device: int) -> None:
    files = [path for path in paths if path.is_file() and not path.is_symlink()]
    # The app has its own volume there.
    if any(file.parent.stat().st_dev != slug_device for file in files):
        return
    target.parent.mkdir(parents=True, exist_ok=True)
    if files:
        install(max(files, key=lambda file: file.stat().st_size), target)
    for path in paths:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.unlink(missing_ok=True)
        path.symlink_to(target)


def main() -> None:
    volume = Path(sys.argv[1])
    listed = Path(sys.argv[2])
    with (volume / ".lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for database in map(json.loads, listed.read_text().splitlines()):
            link(list(map(Path, database["paths"])), volume / database["name"], listed.parent.stat().st_dev)
    # Commands that run later in the same job must leave its files alone.
    listed.write_text("")


if __name__ == "__main__":
    main()
