package events

import (
	"testing"
	"time"
)

func TestDedup(t *testing.T) {
	var d Dedup[string, int]
	now := time.Now()
	for _, step := range []struct {
		what      string
		got, want bool
	}{
		{"the first report, of a zero value", d.Due("a", 0, now), true},
		{"the same again", d.Due("a", 0, now.Add(RepeatAfter-1)), false},
		{"the same much later", d.Due("a", 0, now.Add(RepeatAfter)), true},
		{"another value", d.Due("a", 1, now.Add(RepeatAfter)), true},
		{"another key", d.Changed("b", 1), true},
		{"unchanged", d.Changed("b", 1), false},
		{"forgotten", d.Forget("b"), true},
		{"forgotten again", d.Forget("b"), false},
		{"the same after it was forgotten", d.Changed("b", 1), true},
	} {
		if step.got != step.want {
			t.Errorf("%s: %v, want %v", step.what, step.got, step.want)
		}
	}
	d.ForgetFunc(func(key string, _ int) bool { return key == "a" })
	_, kept := d.Last("a")
	if b, _ := d.Last("b"); kept || b != 1 {
		t.Errorf("after ForgetFunc a is kept: %v, and b is %d", kept, b)
	}
}
