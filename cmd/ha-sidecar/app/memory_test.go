package app

import (
	runtimedebug "runtime/debug"
	"testing"
)

func TestGOGCOverridesTheGCPercent(t *testing.T) {
	const atStart = 300
	defer runtimedebug.SetGCPercent(runtimedebug.SetGCPercent(atStart))
	t.Setenv("GOMEMLIMIT", "off")
	for env, want := range map[string]int{"": gcPercent, "300": atStart} {
		t.Setenv("GOGC", env)
		setMemoryTargets(t.Context())
		if got := runtimedebug.SetGCPercent(atStart); got != want {
			t.Errorf("with GOGC=%q the percentage is %d, want %d", env, got, want)
		}
	}
}
