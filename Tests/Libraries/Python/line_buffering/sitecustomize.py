"""Makes a test program write whole lines. With `-u` alone, `print` writes each argument separately, so lines of processes mix."""

import sys

for stream in (sys.stdout, sys.stderr):
    if stream:
        stream.reconfigure(line_buffering=True, write_through=False)
