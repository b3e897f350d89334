package text

import "testing"

func TestTruncate(t *testing.T) {
	for _, c := range []struct {
		in                string
		limit             int
		truncated, prefix string
	}{
		{"abcdef", 6, "abcdef", "abcdef"},
		{"abcdefg", 6, "abc...", "abcdef"},
		{"ääää", 6, "ä...", "äää"},
		{"ääää", 7, "ää...", "äää"},
		{"a\xffb", 5, "a\uFFFDb", "a\uFFFDb"},
		{"a\xffb", 4, "a...", "a\uFFFD"},
		{"abc", 2, "..", "ab"},
	} {
		if truncated, prefix := Truncate(c.in, c.limit), Prefix(c.in, c.limit); truncated != c.truncated || prefix != c.prefix {
			t.Errorf("%q in %d bytes: %q and %q, want %q and %q", c.in, c.limit, truncated, prefix, c.truncated, c.prefix)
		}
	}
}
