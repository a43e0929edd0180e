"""Writes hash-based bytecode for the files that lack it. It runs on the app's Python. Usage: compile_bytecode.py FILE..."""

import contextlib
import importlib.util
import py_compile
import sys
import warnings

# The flags of checked hash-based bytecode (PEP 552).
CHECKED = (0b11).to_bytes(4, "little")


def is_current(path: str) -> bool:
    try:
        with open(importlib.util.cache_from_source(path), "rb") as bytecode, open(path, "rb") as source:
            return bytecode.read(16) == importlib.util.MAGIC_NUMBER + CHECKED + importlib.util.source_hash(source.read())
    except OSError:
        return False


warnings.simplefilter("ignore")
for file in sys.argv[1:]:
    # Packages contain templates and code for other versions. Python reports their errors if they are ever imported.
    with contextlib.suppress(py_compile.PyCompileError, OSError):
        if not is_current(file):
            py_compile.compile(file, doraise=True, invalidation_mode=py_compile.PycInvalidationMode.CHECKED_HASH)
