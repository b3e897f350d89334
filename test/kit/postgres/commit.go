package postgres

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// Commit is a transaction that the database has acknowledged. It took place between Sent and Acknowledged.
type Commit struct {
	Number             int64
	Pod                types.UID
	Sent, Acknowledged time.Time
}

// ParseNumbers reads the output of "select number from commits".
func ParseNumbers(rows string) (map[int64]bool, error) {
	stored := map[int64]bool{}
	for row := range strings.FieldsSeq(rows) {
		number, err := strconv.ParseInt(row, 10, 64)
		if err != nil {
			return nil, fmt.Errorf("reading the commits: %w", err)
		}
		stored[number] = true
	}
	return stored, nil
}

// CheckStored fails if the number of a commit is not stored.
func CheckStored(commits []Commit, stored map[int64]bool) error {
	var lost []int64
	for _, commit := range commits {
		if !stored[commit.Number] {
			lost = append(lost, commit.Number)
		}
	}
	if len(lost) > 0 {
		return fmt.Errorf("%d of %d acknowledged commits are lost, first number %d", len(lost), len(commits), lost[0])
	}
	return nil
}

// CheckOneWriter fails if a pod acknowledged a commit that was sent after a later pod had committed. A late
// acknowledgement alone proves nothing: a node may have been frozen just after it wrote. The commits are in
// the order of their acknowledgement.
func CheckOneWriter(commits []Commit) error {
	// successor has, for each pod, the first commit of the next pod.
	successor := map[types.UID]Commit{}
	var newest types.UID
	for _, commit := range commits {
		next, replaced := successor[commit.Pod]
		switch {
		case replaced && commit.Sent.After(next.Acknowledged):
			return fmt.Errorf("two writers: pod %s made commit %d after pod %s had made commit %d", commit.Pod, commit.Number, next.Pod, next.Number)
		case !replaced && commit.Pod != newest:
			successor[newest], newest = commit, commit.Pod
		}
	}
	return nil
}
