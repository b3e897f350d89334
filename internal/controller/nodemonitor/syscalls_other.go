//go:build !linux

package nodemonitor

import (
	"errors"
	"io"
	"net/netip"

	"github.com/moby/sys/mountinfo"
)

// These let the other commands of ha-sidecar compile for macOS. New refuses to run there.

const (
	openDirect  = 0
	openUnnamed = 0
)

var errReservationConflict = errors.ErrUnsupported

func parseMounts(io.Reader, mountinfo.FilterFunc) ([]*mountinfo.Info, error) {
	return nil, errors.ErrUnsupported
}

func statUncached(string) error { return errors.ErrUnsupported }

func readMapTable(string) (string, error) { return "", errors.ErrUnsupported }

func interfacesIn(string) (map[string][]netip.Prefix, error) { return nil, errors.ErrUnsupported }
