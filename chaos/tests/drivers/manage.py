"""Manages the site in blog/."""

# Django ships no type information.
# mypy: disable-error-code="import-untyped, misc"

import os

from django.core.management import execute_from_command_line

if __name__ == "__main__":
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "blog.settings")
    execute_from_command_line()
