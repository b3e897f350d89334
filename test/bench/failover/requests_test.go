package main

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestOnlyTheControllersRequestsDuringTheMovesCount(t *testing.T) {
	log := logOf(t,
		line(attachDetachUser, "get nodes - node-1", 200, 90, 91), // before
		line(attachDetachUser, "get nodes - node-1", 200, 110, 111),
		line(sidecar, "get nodes - node-1", 200, 120, 121),
		line(attachDetachUser, "delete volumeattachments - va", 404, 130, 131),
		line(attachDetachUser, "get nodes - node-1", 200, 290, 291),
		line(attachDetachUser, "create events - db-0", 201, 310, 311), // after
	)
	moves := []Sample{{Accepted: at(150), Attached: at(300)}, {Accepted: at(100), Attached: at(200)}}

	want := Requests{"get nodes/": 2, "delete volumeattachments/": 1}
	if diff := cmp.Diff(want, log.requestsDuring(moves)); diff != "" {
		t.Errorf("requestsDuring() differs (-want +got):\n%s", diff)
	}
}
