#!/usr/bin/env bash
# Takes the guards of the product code out, one by one, and expects the named
# tests to fail each time. main.go describes how a guard is written.
#
#   run.sh              all guards
#   run.sh --sample     one of them, in seconds
#   run.sh W3 W1/NAME   those of a property, or single ones
#   run.sh --changed REV  those of the packages that differ from a commit
#   run.sh --check      only find the place of each guard and compile its package without it
set -euo pipefail
cd "$(dirname "$0")/../.."
exec "${GO:-go}" run ./test/guards "$@"
