"""The Python client of `scripts/bench recovery`. After each write and read, it prints an empty line or the error."""

import sys
import time

import headwater


def main(pause_s: float, nodes: list[str]) -> None:
    client = headwater.Client.connect(nodes)
    while True:
        try:
            client.append("python", b"entry")
            client.head("python")
            print(flush=True)
        except headwater.HeadwaterError as error:
            print(repr(error), flush=True)
        time.sleep(pause_s)


if __name__ == "__main__":
    main(float(sys.argv[1]), sys.argv[2:])
