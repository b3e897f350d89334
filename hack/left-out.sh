#!/usr/bin/env bash
# left-out.sh tests|packages|report: prints what make test cannot run on this machine: the names of the tests, a
# pattern for the packages, or both with their reasons. It must work with the bash 3.2 of macOS.
set -euo pipefail
cd "$(dirname "$0")/.."
tests='' packages='' report=''

# leave_out WHAT NEED TESTS
leave_out() {
  tests+=" $3"
  report+="  - $1 (${3// /, })"$'\n'"    Needs $2."$'\n'
}

# make unpacks Debian's promtool only for root.
can_get_promtool() {
  if [ -x bin/promtool ] || command -v promtool >/dev/null; then return; fi
  [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null
}

# make compat needs mounts and nothing else.
lacks=$(./hack/needs.sh compat | sed 's/^make compat needs //; s/make compat/make test/')
if [ -n "$lacks" ]; then
  leave_out "The failover with the chart's pods and mounted volumes" "$lacks" TestInstalledChartMovesAPod
fi
if ! can_get_promtool; then
  leave_out "The evaluation of the alerts and of the dashboard's queries" "promtool on the PATH: install Prometheus" \
    "TestAlertsFireInTheirScenariosAlone TestAlertsKeepTheClustersOfOnePrometheusApart TestDashboardQueriesParseAndKeepTheLabelsOfTheirLegends TestPageNamesTheNamespaceAndItsCommand TestAlertForAMoveNamesTheNamespaceAndTheTime TestDashboardShowsAShortOutageAndItsMoveAfterwards TestDashboardShowsWhatIsDownAndUnprotected TestWarningFiresIfTheChartSaysEnforceAndNothingEnforces"
fi
if ! command -v python3 >/dev/null; then
  leave_out "The manual's example of a fence agent" "python3 on the PATH" TestExampleAgentKeepsTheContract
fi
if [ "$(uname -s)" != Linux ]; then
  leave_out "The demo, and the test with the control plane's kubectl" Linux \
    "TestDemoMovesAPodWithoutMounts TestScenarioChecksPrerequisitesFirst TestKustomizePatchMakesTheSameChange"
  packages='cmd/virtualnode|test/kit/virtualnode|internal/controller/nodemonitor|test/kit/simdriver|test/kit/usage|test/suites/kernel'
  report+="  - The unit tests in ${packages//|/, }, and in files named *_linux_test.go"$'\n'"    Needs Linux."$'\n'
fi

case ${1:-} in
  tests) echo "${tests# }" ;;
  packages) echo "${packages:+/($packages)(/.*)?}" ;;
  report) [ -z "$report" ] || printf 'On this machine, make test leaves out:\n%s' "$report" ;;
  *) echo "usage: $0 tests|packages|report" >&2; exit 2 ;;
esac
