# shellcheck shell=bash
# Modules source this file in a shell that is process 1, which ignores SIGTERM unless it has a trap. `docker stop` would wait for 10 s.
trap : EXIT
