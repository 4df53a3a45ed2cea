"""The Python client of `scripts/bench recovery --only clients`: prints a line after each write and read."""

import sys
import time
from contextlib import suppress

import headwater


def main(pause_s: float, nodes: list[str]) -> None:
    client = headwater.Client.connect(nodes)
    while True:
        with suppress(headwater.HeadwaterError):
            client.append("python", b"entry")
            client.head("python")
            print(flush=True)
        time.sleep(pause_s)


if __name__ == "__main__":
    main(float(sys.argv[1]), sys.argv[2:])
