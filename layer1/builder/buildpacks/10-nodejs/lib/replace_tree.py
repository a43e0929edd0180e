"""Gives a directory the contents of another, which is consumed. Usage: replace_tree.py SOURCE TARGET

Files that are the same in both are not touched, so that they stay in the layer of the dependencies.
"""

import filecmp
import os
import shutil
import stat
import sys
import tempfile
from pathlib import Path


def remove(path: Path) -> None:
    # In a reused layer, moving a directory is much faster than deleting it, but moving a file copies it.
    if path.is_dir() and not path.is_symlink():
        shutil.move(path, tempfile.mkdtemp(prefix="discarded."))
    else:
        path.unlink(missing_ok=True)


def replace(source: Path, target: Path) -> None:
    mode = source.lstat().st_mode
    other = target.lstat().st_mode if os.path.lexists(target) else 0
    if stat.S_ISDIR(mode) and stat.S_ISDIR(other):
        names = set(os.listdir(source))
        for name in set(os.listdir(target)) - names:
            remove(target / name)
        for name in names:
            replace(source / name, target / name)
    elif not (stat.S_ISREG(mode) and mode == other and filecmp.cmp(source, target, shallow=False)):
        remove(target)
        shutil.move(source, target)


replace(Path(sys.argv[1]), Path(sys.argv[2]))
