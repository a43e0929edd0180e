"""Runs a project's collectstatic. It runs in the app's environment. Usage: collect_static.py MANAGE_PY

Django skips a file whose target is not older. Reused dependencies have the date of an earlier build, so it would keep
the files of another version, in a committed STATIC_ROOT or in remote storage.
"""

import os
import runpy
import sys
import time
from typing import Any

real_getmtime = os.path.getmtime


def getmtime(filename: Any) -> float:
    modified = real_getmtime(filename)
    return time.time() if str(filename).startswith(sys.prefix + os.sep) else modified


os.path.getmtime = getmtime
manage = sys.argv[1]
sys.argv = [manage, "collectstatic", "--noinput"]
if sys.path[0] == os.path.dirname(os.path.realpath(__file__)):
    sys.path[0] = os.path.dirname(os.path.realpath(manage))
runpy.run_path(manage, run_name="__main__")
