#!/usr/bin/env bash
# histories.sh once|twice PROGRAM FIRST COUNT TEST...: plays COUNT seeds of each test of the model, whose test binary
# is PROGRAM. The logs go to a folder beside PROGRAM. One process uses one core, so JOBS of them run at a time.
#
#   once   prints the seeds that fail, and the sum of each total.
#   twice  plays each seed in two processes, and prints how many seeds have the same verdicts and the same totals.
#
# Both fail if any history fails.
set -uo pipefail
mode=$1
program=$2
first=$3
count=$4
shift 4
jobs=${JOBS:-$(getconf _NPROCESSORS_ONLN)}
logs=$(dirname "$program")/histories-$mode
export program logs

# play reads lines of a test, a first seed, a number of seeds and the name of a log.
play() {
  xargs -P "$jobs" -L 1 sh -c '"$program" -test.v -test.run "^$0\$" -first "$1" -histories "$2" > "$logs/$3.log" 2>&1'
}

list_shares() {
  local share=$(((count + jobs - 1) / jobs))
  for test; do
    for ((seed = first; seed < first + count; seed += share)); do
      local left=$((first + count - seed))
      echo "$test $seed $((left < share ? left : share)) $test-$seed"
    done
  done
}

list_pairs() {
  for test; do
    for ((seed = first; seed < first + count; seed++)); do
      echo "$test $seed 1 $test-$seed-a"
      echo "$test $seed 1 $test-$seed-b"
    done
  done
}

verdicts() { awk '$1 == "---" {print $2, $3}' "$1"; }

totals() { awk '$2 == "total" {n[$3] += $4} END {for (name in n) print name, n[name]}' "$@" | sort; }

# same READER NAME succeeds if the reader finds something, and the same in both logs of a seed.
same() {
  local found
  found=$("$1" "$logs/$2-a.log")
  [ -n "$found" ] && [ "$found" = "$("$1" "$logs/$2-b.log")" ]
}

compare_pairs() {
  for test; do
    local same_verdicts=0 same_totals=0
    for ((seed = first; seed < first + count; seed++)); do
      if same verdicts "$test-$seed"; then
        same_verdicts=$((same_verdicts + 1))
      else
        echo "$test: seed $seed does not repeat its verdict"
        status=1
      fi
      if same totals "$test-$seed"; then
        same_totals=$((same_totals + 1))
      fi
    done
    echo "$test: of $count seeds, $same_verdicts have the same verdicts and $same_totals the same totals"
  done
}

rm -rf "$logs"
mkdir -p "$logs"
status=0
if [ "$mode" = twice ]; then
  list_pairs "$@" | play || status=1
  compare_pairs "$@"
else
  list_shares "$@" | play || status=1
  totals "$logs"/*.log
fi

if grep -rE -e '--- FAIL.*/|^panic|no tests to run' "$logs"; then
  status=1
fi
exit $status
