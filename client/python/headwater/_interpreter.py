"""Refuses a free-threaded interpreter when it is imported.

The extension relies on the GIL. It is also always built for the stable ABI, whose objects have another layout, even if
such an interpreter runs the build and its name is in the wheel's.
"""

import sys

if "t" in sys.abiflags:
    raise ImportError("headwater does not support free-threaded CPython, even with the GIL on; use a standard CPython")
