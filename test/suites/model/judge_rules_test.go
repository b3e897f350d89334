package model

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"sigs.k8s.io/yaml"
)

// This file reads the chart's critical alerts, and evaluates the part of PromQL that they use.

const alertsFile = "deploy/kubernetes/ha-sidecar/files/alerts.yaml"

// alertRule fires for each series that its query has returned for the time pending, and then goes on for keepsFiring.
type alertRule struct {
	name, expr           string
	query                query
	pending, keepsFiring time.Duration
}

// vector has the value of each series, by its labels as /metrics prints them.
type vector map[string]float64

// scraped has the metrics of one process at one time, by name.
type scraped struct {
	at      time.Time
	metrics map[string]vector
}

// query evaluates an expression at the time of the last scrape.
type query func([]scraped) vector

// criticalRules panics for a critical rule that the model cannot evaluate.
var criticalRules = sync.OnceValue(func() []alertRule {
	content, err := os.ReadFile(filepath.Join("../../..", alertsFile))
	if err != nil { // make histories runs the tests in the root of the repository.
		content = must(os.ReadFile(alertsFile))
	}
	return must(parseCriticalRules(content))
})

func parseCriticalRules(content []byte) (rules []alertRule, _ error) {
	var file struct {
		Groups []struct {
			Name  string
			Rules []struct {
				Alert, Expr, For    string
				KeepFiringFor       string `json:"keep_firing_for"`
				Labels, Annotations map[string]string
			}
		}
	}
	if err := yaml.UnmarshalStrict(content, &file); err != nil {
		return nil, err
	}
	for _, group := range file.Groups {
		for _, r := range group.Rules {
			if r.Labels["severity"] != "critical" {
				continue
			}
			q := parseQuery(strings.Join(strings.Fields(r.Expr), " "))
			pending, err := time.ParseDuration(cmp.Or(r.For, "0s"))
			if q == nil || err != nil {
				return nil, fmt.Errorf("the model cannot evaluate the critical alert %s: %s, for %q", r.Alert, r.Expr, r.For)
			}
			rules = append(rules, alertRule{r.Alert, r.Expr, q, pending, must(time.ParseDuration(cmp.Or(r.KeepFiringFor, "0s")))})
		}
	}
	return rules, nil
}

var (
	labelPair       = regexp.MustCompile(`(\w+)(=|!=|=~|!~)"([^"]*)"`)
	selectorShape   = regexp.MustCompile(`^(up|ha_sidecar_\w+)\{job="\$job"((?:, ` + labelPair.String() + `)*)\}$`)
	comparisonShape = regexp.MustCompile(`^(.+) (==|>|>=) ([\d.]+)$`)
	absentShape     = regexp.MustCompile(`^absent\((.+)\)$`)
	groupShape      = regexp.MustCompile(`^(max|sum)(?: by \(([\w, ]+)\) )?\((.+)\)$`)
	overTimeShape   = regexp.MustCompile(`^(max|count)_over_time\((.+)\[(\d+[smh])\](?: offset (\d+[smh]))?\)$`)
	shareShape      = regexp.MustCompile(`^(.+) / on \(([\w, ]*)\) group_left (.+)$`)
	orOperator      = regexp.MustCompile(` (or) (on \(([\w, ]*)\) )?`)
	// filterOperator binds more tightly than orOperator.
	filterOperator = regexp.MustCompile(` (and|unless) (on \(([\w, ]*)\) )?`)
)

// parseQuery returns nil for an expression of a shape that it does not know.
func parseQuery(expr string) query {
	expr = strings.TrimSpace(expr)
	if left, right, m := parseOperands(expr, orOperator); m != nil {
		return left.or(right.filter(left, keyOf(m), false))
	}
	if left, right, m := parseOperands(expr, filterOperator); m != nil {
		return left.filter(right, keyOf(m), m[1] == "and")
	}

	if m := comparisonShape.FindStringSubmatch(expr); m != nil && parseQuery(m[1]) != nil {
		return parseQuery(m[1]).compare(m[2], must(strconv.ParseFloat(m[3], 64)))
	}
	if m := absentShape.FindStringSubmatch(expr); m != nil && parseQuery(m[1]) != nil {
		return parseQuery(m[1]).absent()
	}
	if m := shareShape.FindStringSubmatch(expr); m != nil && parseQuery(m[1]) != nil && parseQuery(m[3]) != nil {
		return parseQuery(m[1]).divide(parseQuery(m[3]), keepLabels(m[2]))
	}
	if m := groupShape.FindStringSubmatch(expr); m != nil && parseQuery(m[3]) != nil {
		return parseQuery(m[3]).groupBy(keepLabels(m[2]), aggregations[m[1]])
	}
	if m := overTimeShape.FindStringSubmatch(expr); m != nil && parseQuery(m[2]) != nil {
		return parseQuery(m[2]).overTime(must(time.ParseDuration(m[3])), must(time.ParseDuration(cmp.Or(m[4], "0s"))), aggregations[m[1]])
	}
	m := selectorShape.FindStringSubmatch(expr)
	if m == nil {
		return nil
	}
	q := query(func(all []scraped) vector { return all[len(all)-1].metrics[m[1]] })
	for _, matcher := range labelPair.FindAllStringSubmatch(m[2], -1) {
		q = q.match(matcher[1], matcher[2], matcher[3])
	}
	return q
}

// parseOperands splits expr at the last match of operator that has a query on each side, because PromQL groups from the
// left. It also returns the submatches of the operator, which are nil if there is no such match.
func parseOperands(expr string, operator *regexp.Regexp) (left, right query, submatches []string) {
	for _, at := range slices.Backward(operator.FindAllStringIndex(expr, -1)) {
		before, after := expr[:at[0]], expr[at[1]:]
		if strings.Count(before, "(") != strings.Count(before, ")") {
			continue
		}

		left, right = parseQuery(before), parseQuery(after)
		if left != nil && right != nil {
			return left, right, operator.FindStringSubmatch(expr[at[0]:at[1]])
		}
	}
	return nil, nil, nil
}

// keyOf returns what an operator matches series by, given its submatches.
func keyOf(operator []string) func(series string) string {
	if operator[2] == "" {
		return func(series string) string { return series }
	}
	return keepLabels(operator[3])
}

// keepLabels returns a function that reduces a series to the labels in a list such as "pod, reason". As in Prometheus,
// a label without a value is left out.
func keepLabels(list string) func(series string) string {
	names := strings.Fields(strings.ReplaceAll(list, ",", " "))
	return func(series string) string {
		var pairs []string
		for _, name := range names {
			if value := labelValue(series, name); value != "" {
				pairs = append(pairs, fmt.Sprintf("%s=%q", name, value))
			}
		}
		return strings.Join(pairs, ",")
	}
}

func labelValue(series, name string) string {
	_, rest, _ := strings.Cut(","+series, ","+name+`="`)
	value, _, _ := strings.Cut(rest, `"`)
	return value
}

func (q query) without(drop func(series string, value float64) bool) query {
	return func(all []scraped) vector {
		v := maps.Clone(q(all))
		maps.DeleteFunc(v, drop)
		return v
	}
}

func (q query) match(label, operator, value string) query {
	if !strings.HasSuffix(operator, "~") {
		value = regexp.QuoteMeta(value)
	}
	pattern, negated := regexp.MustCompile("^(?:"+value+")$"), operator[0] == '!'
	return q.without(func(series string, _ float64) bool { return pattern.MatchString(labelValue(series, label)) == negated })
}

func (q query) compare(operator string, bound float64) query {
	switch operator {
	case ">":
		return q.without(func(_ string, value float64) bool { return value <= bound })
	case ">=":
		return q.without(func(_ string, value float64) bool { return value < bound })
	}
	return q.without(func(_ string, value float64) bool { return value != bound })
}

func (q query) or(other query) query {
	return func(all []scraped) vector {
		v := vector{}
		maps.Copy(v, other(all))
		maps.Copy(v, q(all))
		return v
	}
}

// filter is PromQL's "and" if keepMatches is true, and otherwise its "unless". Two series match if their keys are equal.
func (q query) filter(other query, key func(series string) string, keepMatches bool) query {
	return func(all []scraped) vector {
		v := maps.Clone(q(all))
		if len(v) == 0 {
			return nil
		}

		matches := map[string]bool{}
		for series := range other(all) {
			matches[key(series)] = true
		}

		maps.DeleteFunc(v, func(series string, _ float64) bool { return matches[key(series)] != keepMatches })
		return v
	}
}

func (q query) absent() query {
	return func(all []scraped) vector {
		if len(q(all)) > 0 {
			return nil
		}
		return vector{"": 1}
	}
}

// divide divides each series by the one of divisors that has its key. A series without a divisor is left out.
func (q query) divide(divisors query, key func(series string) string) query {
	return func(all []scraped) vector {
		v, byKey := vector{}, divisors.groupBy(key, aggregations["sum"])(all)
		for series, value := range q(all) {
			if divisor, ok := byKey[key(series)]; ok {
				v[series] = value / divisor
			}
		}
		return v
	}
}

// aggregation adds a value to a result that begins as 0. It relies on values that are not negative.
type aggregation func(result, value float64) float64

var aggregations = map[string]aggregation{
	"max":   func(result, value float64) float64 { return max(result, value) },
	"sum":   func(result, value float64) float64 { return result + value },
	"count": func(result, _ float64) float64 { return result + 1 },
}

func (q query) groupBy(key func(series string) string, add aggregation) query {
	return func(all []scraped) vector {
		v := vector{}
		for series, value := range q(all) {
			v[key(series)] = add(v[key(series)], value)
		}
		return v
	}
}

func (q query) overTime(window, offset time.Duration, add aggregation) query {
	return func(all []scraped) vector {
		v, end := vector{}, all[len(all)-1].at.Add(-offset)
		for n := len(all); n > 0 && all[n-1].at.After(end.Add(-window)); n-- {
			if all[n-1].at.After(end) {
				continue
			}
			for series, value := range q(all[:n]) {
				v[series] = add(v[series], value)
			}
		}
		return v
	}
}

// prometheusJob evaluates rules for one installation. A condition that holds at two scrapes has held between them.
type prometheusJob struct {
	scrapes []scraped
	// activeAt is when the condition of each alert began to hold, and firesUntil the end of its keep_firing_for.
	activeAt, firesUntil map[string]time.Time
}

// evaluate adds a page of metrics, and returns the alerts that fire. Those in current have just begun, or have their
// cause on this page; it has their values. The others fire only to bridge a change of leader.
func (j *prometheusJob) evaluate(rules []alertRule, now time.Time, page string) (firing []string, current map[string]float64) {
	latest := scraped{now, readMetrics(rules, page)}
	j.scrapes = append(j.scrapes, latest)

	activeAt, firesUntil := map[string]time.Time{}, map[string]time.Time{}
	for alert, until := range j.firesUntil {
		if now.Before(until) {
			firesUntil[alert] = until
		}
	}

	current = map[string]float64{}
	for _, r := range rules {
		for series, value := range r.query(j.scrapes) {
			alert := r.name + "{" + series + "}"
			activeAt[alert] = cmp.Or(j.activeAt[alert], now)
			firesAt := activeAt[alert].Add(r.pending)
			if now.Before(firesAt) {
				continue
			}

			firesUntil[alert] = now.Add(r.keepsFiring)
			_, caused := r.query([]scraped{latest})[series]
			if caused || r.keepsFiring > 0 || j.scrapes[len(j.scrapes)-2].at.Before(firesAt) {
				current[alert] = value
			}
		}
	}

	j.activeAt, j.firesUntil = activeAt, firesUntil
	return slices.Sorted(maps.Keys(firesUntil)), current
}

// readMetrics returns the metrics of a page that the rules use.
func readMetrics(rules []alertRule, page string) map[string]vector {
	metrics := map[string]vector{}
	for line := range strings.Lines(page) {
		if !strings.HasPrefix(line, "ha_sidecar_") {
			continue
		}
		space := strings.LastIndex(line, " ")
		name, series, _ := strings.Cut(strings.TrimSuffix(line[:space], "}"), "{")
		if !slices.ContainsFunc(rules, func(r alertRule) bool { return strings.Contains(r.expr, name) }) {
			continue
		}
		if metrics[name] == nil {
			metrics[strings.Clone(name)] = vector{}
		}
		metrics[name][strings.Clone(series)] = must(strconv.ParseFloat(strings.TrimSpace(line[space:]), 64))
	}
	return metrics
}

func TestModelEvaluatesCriticalRules(t *testing.T) {
	if len(criticalRules()) == 0 {
		t.Error("the chart has no critical rule")
	}
	// Each digit of values is that of one minute, and so is each character of want. A rule without want is refused.
	for _, tc := range []struct{ expr, pending, values, want string }{
		{`absent(ha_sidecar_a{job="$job"} == 1)`, "2m", "1001000", "......F"},
		{`max(max_over_time(ha_sidecar_a{job="$job"}[2m])) > 0`, "", "02000", ".FF.."},
		{`max by (r) (max_over_time(ha_sidecar_a{job="$job", r=~"x.*"}[2m])) > 0`, "3m", "10100", "...F."},
		{`ha_sidecar_a{job="$job", r!~"xy|z"} > 0`, "", "11", ".."},
		{`max by (pod) (ha_sidecar_a{job="$job"} == 0 and ha_sidecar_b{job="$job"} == 1)`, "", "10", ".F"},
		{`min(ha_sidecar_a{job="$job"}) > 0`, "", "", ""},
		{`max_over_time(ha_sidecar_a{job="$job"}[2m] offset 2m) > 0`, "", "10000", "..FF."},
		{`sum(count_over_time(ha_sidecar_a{job="$job"} > 0[3m])) / on (cluster) group_left sum(count_over_time(ha_sidecar_b{job="$job"}[3m])) >= 0.6`, "", "00110", "...FF"},
		{`ha_sidecar_a{job="$job"} > 0 or on () max(ha_sidecar_b{job="$job"})`, "", "01", "FF"},
		{`ha_sidecar_a{job="$job"} == 1 or ha_sidecar_a{job="$job"} == 2`, "", "0123", ".FF."},
		{`ha_sidecar_b{job="$job"} unless ha_sidecar_a{job="$job"} > 0`, "", "01", "F."},
		{`ha_sidecar_a{job="$job"} > 0 and max(ha_sidecar_b{job="$job"})`, "", "01", ".."},
		{`ha_sidecar_a{job="$job"} > 0 and on () max(ha_sidecar_b{job="$job"})`, "", "01", ".F"},
		{`ha_sidecar_a{job="$job"} > 0 unless on (r) max(ha_sidecar_b{job="$job"})`, "", "01", ".F"},
		{`ha_sidecar_b{job="$job"} unless ha_sidecar_a{job="$job"} == 1 and ha_sidecar_a{job="$job"} > 0`, "", "012", "..F"},
		{`ha_sidecar_a{job="$job"} == 1 or ha_sidecar_a{job="$job"} > 0 and ha_sidecar_a{job="$job"} > 2`, "", "123", "F.F"},
		{`ha_sidecar_a{job="$job"} and ignoring (r) ha_sidecar_b{job="$job"}`, "", "", ""},
	} {
		rules, err := parseCriticalRules(fmt.Appendf(nil, "groups: [{rules: [{expr: %q, for: %q, labels: {severity: critical}}]}]", tc.expr, tc.pending))
		var job prometheusJob
		var got []byte
		for minute, value := range tc.values {
			page := fmt.Sprintf("ha_sidecar_a{r=\"xy\"} %c\nha_sidecar_b{r=\"xy\"} 1\n", value)
			firing, _ := job.evaluate(rules, time.Unix(int64(60*minute), 0), page)
			got = append(got, ".F"[len(firing)])
		}
		if string(got) != tc.want || (err != nil) != (tc.want == "") {
			t.Errorf("%s fires as %q with the error %v, want %q", tc.expr, got, err, tc.want)
		}
	}
}
