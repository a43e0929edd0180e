import os
import sys

from django.core import management  # type: ignore[import-not-found]

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "project.settings")
management.execute_from_command_line(sys.argv)
