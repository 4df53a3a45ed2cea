"""The package refuses a free-threaded interpreter, which this test only imitates."""

import subprocess
import sys

SOURCE = """
import sys
sys.abiflags = "t"
try:
    import headwater
except ImportError as error:
    print(error, "headwater._native" in sys.modules)
"""


def test_a_free_threaded_interpreter_never_loads_the_extension():
    output = subprocess.check_output([sys.executable, "-I", "-c", SOURCE], text=True)
    assert output.endswith("use a standard CPython False\n")
