package plan_test

import (
	"slices"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

func TestWhatLetsANodeThatRespondsBeCutOff(t *testing.T) {
	base := []string{
		"policy fence=network", "pod db-0 on=n1 uses=data stop=-5m", "verdict data n1 stalled age=10m",
		"volume more", "attached more n1", "pod db-1 on=n1 uses=more",
	}
	const evicted = "pod db-1 on=n1 uses=more stop=10s"
	const gone, suspect = "pod db-1 on=n2 uses=more phase=Pending", "verdict more n1 suspect=5m"
	for name, tc := range map[string]struct {
		lines []string
		want  bool
	}{
		"the other volume works":             {nil, false},
		"it returns errors":                  {[]string{"verdict more n1"}, true},
		"it has stalled for long":            {[]string{evicted, "verdict more n1 stalled age=3m"}, true},
		"it stalls under a pod that stays":   {[]string{"verdict more n1 stalled age=3m"}, false},
		"it has just stalled":                {[]string{evicted, "verdict more n1 stalled age=1m"}, false},
		"its failure is not confirmed":       {[]string{"verdict more n1 unconfirmed"}, false},
		"its filesystem is damaged":          {[]string{"verdict more n1 remount"}, false},
		"only a second pod cannot mount it":  {[]string{"verdict more n1 source=mount"}, false},
		"it failed under an earlier pod":     {[]string{suspect, "node n1 in-use=more"}, false},
		"its pod has not mounted it":         {[]string{"pod db-1 on=n1 uses=more phase=Pending"}, true},
		"it is being unmounted":              {[]string{gone, "node n1 in-use=more"}, false},
		"it has failed, and is not released": {[]string{gone, "node n1 in-use=more", suspect}, true},
		"only the kubelet is stuck":          {[]string{"verdict data n1 source=stuck", "verdict more n1 source=stuck"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			d := plantest.Cluster(slices.Concat(base, tc.lines)...).Decide()
			if got := slices.Contains(movedPods(d), "db-0"); got != tc.want {
				t.Errorf("the pod that does not stop leaves: %v, in %+v", got, d.Answers)
			}
		})
	}
}
