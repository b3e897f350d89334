package main

import (
	"encoding/xml"
	"strings"
	"testing"
	"time"
)

func TestRecordKeepsTheTextAndShortensWaits(t *testing.T) {
	const line = `  <none> & "100%"`
	var clock time.Time
	svg, err := record(strings.NewReader(line), func() time.Time {
		clock = clock.Add(time.Minute)
		return clock
	})
	if err != nil {
		t.Fatal(err)
	}
	var picture struct {
		Lines []string `xml:"text"`
	}
	if err := xml.Unmarshal([]byte(svg), &picture); err != nil {
		t.Fatal(err)
	}
	if len(picture.Lines) != 2 || picture.Lines[1] != line || !strings.Contains(svg, "animation-delay:4.00s") {
		t.Errorf("want the prompt, and %q after 4 s:\n%s", line, svg)
	}
}
