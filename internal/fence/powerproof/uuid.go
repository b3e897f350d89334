package powerproof

import (
	"bytes"
	"encoding/hex"
	"slices"
	"strings"
)

// placeholderUUIDs are left in the firmware of many machines.
var placeholderUUIDs = []string{
	"03000200040005000006000700080009",
	"123456781234567890abcddeefaabbcc",
	"4c4c454400002010802080c04f202020",
	"000102030405060708090a0b0c0d0e0f",
	"00112233445566778899aabbccddeeff",
	"11111111222233334444555555555555",
}

// canonicalUUID is the same for all spellings of an SMBIOS UUID. It is empty for text that names no one machine.
func canonicalUUID(text string) string {
	id, err := hex.DecodeString(strings.ReplaceAll(strings.Trim(text, "{} \n"), "-", ""))
	if err != nil || len(id) != 16 {
		return ""
	}

	written := hex.EncodeToString(id)
	// SMBIOS 2.6 made the first three fields little-endian, and platforms and kernels differ in following it.
	slices.Reverse(id[0:4])
	slices.Reverse(id[4:6])
	slices.Reverse(id[6:8])
	swapped := hex.EncodeToString(id)

	uniform := bytes.Count(id, id[:1]) == len(id)
	if uniform || slices.Contains(placeholderUUIDs, written) || slices.Contains(placeholderUUIDs, swapped) {
		return ""
	}
	return min(written, swapped)
}
