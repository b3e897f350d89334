package statuscmd

import (
	"net/http"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"
	"sigs.k8s.io/yaml"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// hostileTexts are shown on the terminal as their values.
var hostileTexts = map[string]string{
	"a\x1b[2J\x1b]0;title\ab":            `a\x1b[2J\x1b]0;title\ab`,
	"a\u009b31m\u0085b\x7f\x00":          `a\u009b31m\u0085b\x7f\x00`,
	"a\rb\nProblems\tc\v\f\b":            `a\rb\nProblems\tc\v\f\b`,
	"a\u202egpj\u2066\u2028\ufeff\u00a0": `a\u202egpj\u2066\u2028\ufeff\u00a0`,
	"a\U000e0041\U0001f600é":             `a\U000e0041` + "\U0001f600é",
	"a\xff\xc2b":                         "a\ufffd\ufffdb",
	"%s%d%!%":                            "%s%d%!%",
	"<script>&amp;</script>":             "<script>&amp;</script>",
	`a: [&b, *c] # "d" 'e' \n`:           `a: [&b, *c] # "d" 'e' \n`,
	"---\n- !!binary |":                  `---\n- !!binary |`,
	"off":                                "off",
	"null":                               "null",
	"1:20":                               "1:20",
}

// reportOf has the text in each field that is shown.
func reportOf(text string) status.Report {
	name, outcome := "shop/"+text, status.Outcome{Result: status.Blocked, Reason: text, Message: text, Remedy: text}
	r := clusterReport(aPod(name, text, outcome, status.Outcome{Result: status.Moves, Way: status.Way(text)}), aPod(name+"-2", text, none, none, text))
	in := &r.Instance
	in.Name, in.Version, in.Mode, in.Fence = text, text, text, text
	in.Breaker.State, in.Breaker.Failing = text, []string{text}
	in.Nodes = []status.Node{{Name: text, Hold: text, Unmonitored: text}}
	in.Moves = []status.Move{{Node: text, Pods: []string{name}, Volumes: []string{text}, Step: status.Step(text), Reason: text, Message: text}}
	in.PastMoves = []status.PastMove{{Failure: status.Failure(text), Way: status.Way(text), From: text, To: text, Claims: []string{name}}}
	in.Problems = []status.Problem{{Code: text, Message: text, Remedy: text}}
	in.Outages = []status.Outage{{Namespace: "shop", Name: text, Node: text, Reason: text, Message: text, LastError: "!" + text, Remedy: text, Command: text}}
	return r
}

func wantOnlyText(t *testing.T, output string) {
	t.Helper()
	if !utf8.ValidString(output) || strings.ContainsFunc(output, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) }) {
		t.Errorf("the output has characters that are no text: %q", output)
	}
}

// allTexts joins the hostile texts, and what is shown of them.
func allTexts() (text, shown string) {
	for one, escaped := range hostileTexts {
		text, shown = text+one+"|", shown+escaped+"|"
	}
	return text, shown
}

// The screen must be that of a harmless text, with the escapes in its place.
func TestTextsStayTextOnTheScreen(t *testing.T) {
	text, shown := allTexts()
	for _, line := range []string{"status -o wide", "status pod/db-0 -o wide --color=always", "status"} {
		newFixture(t).install(reportOf(shown))
		want := run(t, line).stdout
		newFixture(t).install(reportOf(text))
		got := run(t, line)
		wantOnlyText(t, styleSequence.ReplaceAllString(got.stdout, ""))
		if diff := cmp.Diff(want, got.stdout); diff != "" || line != "status" && !strings.Contains(want, "Remedy:   "+shown+"\n") {
			t.Errorf("%s:\n%s\n%s", line, want, diff)
		}
	}
}

func TestTextsStayTextInErrors(t *testing.T) {
	text, _ := allTexts()
	f := newFixture(t)
	in := f.install(clusterReport())
	for code, line := range map[int]string{http.StatusUnprocessableEntity: "status node/n1", http.StatusServiceUnavailable: "status"} {
		f.listen(in.leader, 8080, answerWith(code, text))
		r := run(t, line)
		r.want(t, exitNoAnswer, `a\x1b[2J`, "%s%d%!%")
		wantOnlyText(t, r.stdout+r.stderr)
	}
	for _, arg := range []string{"pod/" + text, "--output=" + text, "--x" + text} {
		r := runWith(t.Context(), "status", arg)
		wantOnlyText(t, r.stderr)
		if r.code != exitUsage || strings.Count(r.stderr, "\n") != 1 {
			t.Errorf("%+v, want one line about usage", r)
		}
	}
}

func TestTextsRoundTripInJSONAndYAML(t *testing.T) {
	report := clusterReport()
	for text := range hostileTexts {
		report.Instance.Problems = append(report.Instance.Problems, status.Problem{Message: text})
		report.Pods = append(report.Pods, aPod("shop/"+text, text, evicted, status.Outcome{Result: status.Blocked, Reason: text}))
	}
	newFixture(t).install(report)
	asJSON, asYAML := run(t, "status -o json"), run(t, "status -o yaml")
	wantOnlyText(t, asJSON.stdout+asYAML.stdout)
	s := asJSON.status(t)
	for i, p := range report.Instance.Problems {
		// Both formats are Unicode, so each invalid byte becomes U+FFFD.
		if got := s.Instances[0].Problems[i].Message; got != string([]rune(p.Message)) {
			t.Errorf("%q has become %q", p.Message, got)
		}
	}
	var fromYAML status.Status
	err := yaml.UnmarshalStrict([]byte(asYAML.stdout), &fromYAML)
	if diff := cmp.Diff(s, fromYAML); diff != "" || err != nil {
		t.Errorf("kubectl would read another status from the YAML: %v\n%s", err, diff)
	}
}
