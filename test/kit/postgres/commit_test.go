package postgres

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

func TestACommitThatIsNotStoredIsLost(t *testing.T) {
	commits := []Commit{{Number: 1}, {Number: 3}}
	if err := CheckStored(commits, map[int64]bool{1: true, 2: true, 3: true}); err != nil {
		t.Errorf("a commit that is stored without an acknowledgement: %v", err)
	}
	if CheckStored(commits, map[int64]bool{1: true, 2: true}) == nil {
		t.Error("commit 3 is not reported as lost")
	}
}

func TestOnlyACommitSentAfterTheSuccessorsIsASecondWriter(t *testing.T) {
	commit := func(pod types.UID, sent, acknowledged int64) Commit {
		return Commit{Pod: pod, Sent: time.Unix(sent, 0), Acknowledged: time.Unix(acknowledged, 0)}
	}
	for name, c := range map[string]struct {
		commits []Commit
		two     bool
	}{
		"one after the other":       {[]Commit{commit("a", 1, 2), commit("a", 3, 4), commit("b", 5, 6), commit("c", 7, 8)}, false},
		"a late acknowledgement":    {[]Commit{commit("a", 1, 2), commit("b", 5, 6), commit("a", 3, 7), commit("b", 8, 9)}, false},
		"the old pod goes on":       {[]Commit{commit("a", 1, 2), commit("b", 3, 4), commit("a", 5, 6)}, true},
		"an even older one goes on": {[]Commit{commit("a", 1, 2), commit("b", 3, 4), commit("c", 5, 6), commit("a", 7, 8)}, true},
	} {
		if err := CheckOneWriter(c.commits); (err != nil) != c.two {
			t.Errorf("%s: got %v, want two writers: %v", name, err, c.two)
		}
	}
}
