// Package nodeshare is the former name of package nodedeployment.
//
// Deprecated: use package nodedeployment.
package nodeshare

import "github.com/ha-sidecar/ha-sidecar/pkg/provisioner/nodedeployment"

// Defaults of Config.
const (
	DefaultBaseDelay = nodedeployment.DefaultBaseDelay
	DefaultMaxDelay  = nodedeployment.DefaultMaxDelay
	DefaultTimeout   = nodedeployment.DefaultTimeout
)

type (
	// Config is nodedeployment.Config.
	Config = nodedeployment.Config
	// Place is nodedeployment.Place.
	Place = nodedeployment.Place
	// Sharer is nodedeployment.Sharer.
	Sharer = nodedeployment.Sharer
)

// New calls nodedeployment.New.
func New(cfg Config) (*Sharer, error) { return nodedeployment.New(cfg) }
