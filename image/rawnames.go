package image

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// Names of files and threads are bytes, but JSON holds only UTF-8. Any other name is stored as a zero byte,
// which no name contains, followed by its bytes in hexadecimal.
const rawPrefix = "\x00"

// storedManifest is the JSON part of a manifest.
type storedManifest struct {
	*Manifest
	RawNames bool    `json:"raw_names,omitempty"` // some name has rawPrefix
	Tables   *tables `json:"tables,omitempty"`
}

// names lists the fields that hold a name from the kernel.
func (m *Manifest) names() []*string {
	all := append(m.paths(), m.containerNames()...)
	for i := range m.Places {
		all = append(all, &m.Places[i].Link)
	}
	for i := range m.Deleted {
		all = append(all, &m.Deleted[i].Link)
	}
	for i := range m.Processes {
		p := &m.Processes[i]
		all = append(all, &p.Comm)
		for k := range p.Threads {
			all = append(all, &p.Threads[k].Comm)
		}
	}
	return all
}

// escapeNames returns the stored form of m, which it does not change.
func escapeNames(m *Manifest) storedManifest {
	raw := func(name *string) bool { return !utf8.ValidString(*name) }
	if !slices.ContainsFunc(m.names(), raw) {
		return storedManifest{Manifest: m}
	}
	m = m.CloneFiles()
	for i := range m.Processes {
		m.Processes[i].Threads = slices.Clone(m.Processes[i].Threads)
	}
	for _, name := range m.names() {
		if raw(name) {
			*name = rawPrefix + hex.EncodeToString([]byte(*name))
		}
	}
	return storedManifest{Manifest: m, RawNames: true}
}

// unescapeNames reverses escapeNames in place.
func (s storedManifest) unescapeNames() error {
	if !s.RawNames {
		return nil
	}
	for _, name := range s.names() {
		if digits, ok := strings.CutPrefix(*name, rawPrefix); ok {
			b, err := hex.DecodeString(digits)
			if err != nil {
				return fmt.Errorf("%w: name %q", ErrCorrupt, *name)
			}
			*name = string(b)
		}
	}
	return nil
}
