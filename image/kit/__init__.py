"""What the scripts in `image/` share. Python's standard library alone: they run
on a fresh Debian 12 and on any machine of a developer."""

import sys

if sys.version_info < (3, 11):
    sys.exit(f"{sys.argv[0]}: error: this is Python {sys.version.split()[0]}, but 3.11 or later is required; "
             f"install one, and run for example: python3.11 {' '.join(sys.argv)}")
