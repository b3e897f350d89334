package state

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// The parameter that selects the kind of a volume, and its values.
const (
	StorageParameter = "storage"
	StorageBlock     = "block"
	StorageDirectory = "directory"
)

// BlockSize divides the size of every block volume.
const BlockSize = 4096

// WholeBlocks rounds a size up to a multiple of BlockSize.
func WholeBlocks(bytes int64) int64 { return (bytes + BlockSize - 1) / BlockSize * BlockSize }

// IsBlock reports whether the parameters of CreateVolume select a block volume.
func IsBlock(parameters map[string]string) bool { return parameters[StorageParameter] == StorageBlock }

// CheckStorage returns ErrInvalid if the parameters select an unknown kind of volume.
func CheckStorage(parameters map[string]string) error {
	if value, ok := parameters[StorageParameter]; ok && value != StorageBlock && value != StorageDirectory {
		return fmt.Errorf("%w parameter %s: %q is neither %s nor %s", ErrInvalid, StorageParameter, value, StorageBlock, StorageDirectory)
	}
	return checkQuirks(parameters)
}

// Block reports whether the volume is a disk image rather than a directory.
func (v Volume) Block() bool { return IsBlock(v.Parameters) }

// ImagePath is the sparse file with the content of a block volume.
func (s *Store) ImagePath(id string) string { return filepath.Join(s.DataDir(id), "image") }

// sizeImage creates the image, or extends it.
func (s *Store) sizeImage(id string, size int64) error {
	image, err := os.OpenFile(s.ImagePath(id), os.O_WRONLY|os.O_CREATE, 0o600)
	if err == nil {
		err = errors.Join(image.Truncate(size), image.Close())
	}
	if err != nil {
		return fmt.Errorf("making an image of %d bytes: %w", size, err)
	}
	return nil
}
