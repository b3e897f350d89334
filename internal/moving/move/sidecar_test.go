package move

import (
	"strings"
	"testing"
)

func TestRemediesOfASidecarNameItsOwnSettings(t *testing.T) {
	sidecar := Subject{Sidecar: true}
	for _, row := range rows {
		for _, remedy := range []string{(Finding{Reason: row.Reason}).RemedyFor(sidecar), sidecar.Reword(row.Reason.Forecast().Remedy)} {
			if strings.Contains(remedy, "cluster.fences") {
				t.Errorf("%s advises: %s", row.Reason, remedy)
			}
		}
	}
}
