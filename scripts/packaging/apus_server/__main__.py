"""`python -m apus_server ARGUMENTS` is the same as `apus ARGUMENTS`."""

from apus_server import main

main()
