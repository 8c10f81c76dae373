package image

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/lampause/lampause/job"
)

// The format of a manifest. All numbers are little-endian.
//
//	0    8   magic "LAMPMANI"
//	8    4   version
//	12   4   zero
//	16   8   length of the JSON part
//	24   8   number of blobs
//	32   8   length of all blobs together
//	40   32  SHA-256 of everything else: bytes 0..39 and 72 to the end
//	72       JSON of Manifest, its big byte fields left out, and what repeats in tables (tables.go)
//	         blob lengths, 8 bytes each; all ones for a nil blob
//	         blobs
//
// Which field is which blob follows from the order of eachBlob.
const (
	manifestMagic  = "LAMPMANI"
	manifestHeader = 72
	nilBlob        = ^uint64(0)

	// maxManifest bounds a manifest in bytes. Socket contents dominate: tens
	// of megabytes per connection at worst.
	maxManifest = 4 << 30
)

// blobFields returns the big byte fields of m, in the order of the format.
func blobFields(m *Manifest) []*[]byte {
	fields := []*[]byte{&m.PMI}
	for i := range m.Processes {
		p := &m.Processes[i]
		fields = append(fields, &p.MM.Auxv)
		for j := range p.Threads {
			fields = append(fields, &p.Threads[j].XState)
		}
	}
	for i := range m.Descriptions {
		d := &m.Descriptions[i]
		if d.Pipe != nil {
			fields = append(fields, &d.Pipe.Data)
		}
		if d.TCP != nil {
			fields = append(fields, &d.TCP.Recv, &d.TCP.Send)
		}
		if d.Unix != nil {
			for j := range d.Unix.Queue {
				fields = append(fields, &d.Unix.Queue[j])
			}
		}
	}
	return fields
}

// encodeManifest returns m in stored form. m's blobs are taken out while it
// runs and put back before it returns.
func encodeManifest(m *Manifest) ([]byte, error) {
	fields := blobFields(m)
	blobs := make([][]byte, len(fields))
	for i, f := range fields {
		blobs[i], *f = *f, nil
	}
	stored := escapeNames(m)
	stored.Manifest, stored.Tables = tabulate(stored.Manifest)
	text, err := json.Marshal(stored)
	for i, f := range fields {
		*f = blobs[i]
	}
	if err != nil {
		return nil, fmt.Errorf("encode manifest: %w", err)
	}
	total := 0
	for _, b := range blobs {
		total += len(b)
	}
	le := binary.LittleEndian
	out := make([]byte, manifestHeader, manifestHeader+len(text)+8*len(blobs)+total)
	copy(out, manifestMagic)
	le.PutUint32(out[8:], Version)
	le.PutUint64(out[16:], uint64(len(text)))
	le.PutUint64(out[24:], uint64(len(blobs)))
	le.PutUint64(out[32:], uint64(total)) //nolint:gosec // a sum of lengths
	out = append(out, text...)
	for _, b := range blobs {
		n := uint64(len(b))
		if b == nil {
			n = nilBlob
		}
		out = le.AppendUint64(out, n)
	}
	for _, b := range blobs {
		out = append(out, b...)
	}
	sum := manifestSum(out)
	copy(out[40:], sum[:])
	return out, nil
}

func manifestSum(b []byte) (sum [sha256.Size]byte) {
	h := sha256.New()
	h.Write(b[:40])
	h.Write(b[manifestHeader:])
	h.Sum(sum[:0])
	return sum
}

// splitManifest checks the header and the checksum of a stored manifest, and returns its parts.
func splitManifest(b []byte) (text, lens, blobs []byte, _ error) {
	le := binary.LittleEndian
	if len(b) < manifestHeader || string(b[:8]) != manifestMagic {
		return nil, nil, nil, fmt.Errorf("%w: not a manifest", ErrCorrupt)
	}
	if sum := manifestSum(b); string(sum[:]) != string(b[40:manifestHeader]) {
		return nil, nil, nil, fmt.Errorf("%w: manifest checksum", ErrCorrupt)
	}
	if err := checkVersion("manifest", int(le.Uint32(b[8:]))); err != nil {
		return nil, nil, nil, err
	}
	if le.Uint32(b[12:]) != 0 {
		return nil, nil, nil, fmt.Errorf("%w: manifest header", ErrCorrupt)
	}
	textLen, count, total := le.Uint64(b[16:]), le.Uint64(b[24:]), le.Uint64(b[32:])
	rest := b[manifestHeader:]
	size := uint64(len(rest))
	if textLen > size || count > (size-textLen)/8 || total != size-textLen-8*count {
		return nil, nil, nil, fmt.Errorf("%w: manifest lengths", ErrCorrupt)
	}
	return rest[:textLen], rest[textLen : textLen+8*count], rest[textLen+8*count:], nil
}

// listing is what a manifest says of its page files.
type listing struct {
	Identity
	Files map[string]job.File `json:"files"`
	Tails map[string]uint64   `json:"tails"`
}

// decodeListing is decodeManifest for the page files alone, which takes a fraction of the time.
func decodeListing(b []byte) (l listing, _ error) {
	text, _, _, err := splitManifest(b)
	if err == nil {
		err = json.Unmarshal(text, &l)
	}
	return l, err
}

// decodeManifest checks and parses a stored manifest. Blobs of the result share memory with b. All
// allocations are bounded by the size of b.
//
// Expected errors: ErrCorrupt, ErrIncomplete, ErrVersion.
func decodeManifest(b []byte) (*Manifest, error) {
	text, lens, blobs, err := splitManifest(b)
	if err != nil {
		return nil, err
	}
	m := new(Manifest)
	stored := storedManifest{Manifest: m}
	if err := Decode("manifest", text, &stored); err != nil {
		return nil, err
	}
	if err := stored.Tables.expand(m); err != nil {
		return nil, err
	}
	if err := stored.unescapeNames(); err != nil {
		return nil, err
	}
	if err := takeBlobs(m, lens, blobs); err != nil {
		return nil, err
	}
	return m, m.Validate()
}

// takeBlobs distributes blobs, whose lengths are in lens, over m.
func takeBlobs(m *Manifest, lens, blobs []byte) error {
	short := fmt.Errorf("%w: manifest blobs", ErrCorrupt)
	for _, f := range blobFields(m) {
		if len(lens) < 8 {
			return short
		}
		n := leUint64(lens)
		lens = lens[8:]
		if n == nilBlob {
			*f = nil
			continue
		}
		if n > uint64(len(blobs)) {
			return short
		}
		*f = blobs[:n:n]
		blobs = blobs[n:]
	}
	if len(lens) > 0 || len(blobs) > 0 {
		return short
	}
	return nil
}

// sortedKeys returns the keys of m, ascending.
func sortedKeys[K ~int, V any](m map[K]V) []K {
	keys := slices.AppendSeq([]K{}, maps.Keys(m))
	slices.Sort(keys)
	return keys
}
