package main

import (
	"archive/tar"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
)

// image is all that an archive holds besides its one layer.
type image struct {
	names []string
	// path is a further directory with programs, if it is not empty.
	path   string
	config containerConfig
}

type containerConfig struct {
	Env, Entrypoint, Cmd []string
	StopSignal           string `json:",omitempty"`
}

type imageConfig struct {
	Architecture string          `json:"architecture"`
	OS           string          `json:"os"`
	Config       containerConfig `json:"config"`
	RootFS       rootFS          `json:"rootfs"`
}

type rootFS struct {
	Type    string   `json:"type"`
	DiffIDs []string `json:"diff_ids"`
}

type manifest struct {
	Config           string
	RepoTags, Layers []string
}

// write writes the format of "docker save".
func (img image) write(out io.Writer, layer []byte) error {
	img.config.Env = []string{"PATH=" + strings.TrimPrefix(img.path+":/usr/sbin:/usr/bin", ":")}
	config, err := json.Marshal(imageConfig{
		Architecture: runtime.GOARCH, OS: "linux", Config: img.config,
		RootFS: rootFS{Type: "layers", DiffIDs: []string{fmt.Sprintf("sha256:%x", sha256.Sum256(layer))}},
	})
	if err != nil {
		return err
	}
	manifests, err := json.Marshal([]manifest{{Config: "config.json", RepoTags: img.names, Layers: []string{"layer.tar"}}})
	if err != nil {
		return err
	}
	archive := tar.NewWriter(out)
	return errors.Join(
		writeFile(archive, "layer.tar", 0o644, layer),
		writeFile(archive, "config.json", 0o644, config),
		writeFile(archive, "manifest.json", 0o644, manifests),
		archive.Close(),
	)
}

func writeFile(archive *tar.Writer, name string, mode int64, content []byte) error {
	if err := archive.WriteHeader(&tar.Header{Name: name, Mode: mode, Size: int64(len(content))}); err != nil {
		return fmt.Errorf("archiving %s: %w", name, err)
	}
	_, err := archive.Write(content)
	return err
}
