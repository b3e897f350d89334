package volume

import (
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestTextsOfANodeReportAreBounded(t *testing.T) {
	const report = `{"volumes":[{"handles":["a"],"condition":{"kind":%[1]q,"reason":%[1]q,"message":%[1]q}},{"handles":["b"]}]}`
	r, err := ParseNodeReport(fmt.Sprintf(report, strings.Repeat("€", 20_000)))
	if err != nil {
		t.Fatal(err)
	}
	if c := r.Volumes[0].Condition; len(c.Kind) != 255 || len(c.Reason) != 255 || len(c.Message) != 1023 || !utf8.ValidString(c.Message) {
		t.Errorf("the kind has %d bytes, the reason %d, and the message %d", len(c.Kind), len(c.Reason), len(c.Message))
	}
}
