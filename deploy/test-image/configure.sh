#!/bin/bash
# The node needs no preparation. Modules append commands of Kafka to this file, which must not run.
exit 0
