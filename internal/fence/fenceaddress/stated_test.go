package fenceaddress

import (
	"strings"
	"testing"
)

func TestStatedAddressesAreCanonicalOrRefused(t *testing.T) {
	for entry, want := range map[string]string{
		"N1 = 10.0.0.1": "10.0.0.1/32", "n1=::ffff:10.0.0.1": "10.0.0.1/32", "n1=10.0.0.0/24": "10.0.0.0/24",
		"n1=10.0.0.1/24": "", "n1=0.0.0.0/0": "", "n1": "",
	} {
		stated, err := Parse([]string{entry})
		if got := strings.Join(stated.ByNode["n1"], " "); got != want || (err != nil) != (want == "") {
			t.Errorf("%s: %q, %v; want %q", entry, got, err, want)
		}
	}
}
