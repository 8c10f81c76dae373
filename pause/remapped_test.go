package pause

import (
	"hash/maphash"
	"testing"

	"pgregory.net/rapid"

	"github.com/lampause/lampause/internal/kernel"
)

const tablePages = tableSpan / pageSize

// pageTables models memory with soft-dirty bits. Assigning a table moves it as mremap does, with its bits.
type pageTables [4][tablePages]struct {
	contents byte // 0: not present
	dirty    bool
}

// filled returns clean tables whose pages hold one letter each.
func filled(letters string) (m pageTables) {
	for i := range letters {
		for k := range m[i] {
			m[i][k].contents = letters[i]
		}
	}
	return m
}

func (m *pageTables) at(addr uint64) byte { return m[addr/tableSpan][addr%tableSpan/pageSize].contents }

func (m *pageTables) scan(t rapid.TB, seed maphash.Seed) (found fingerprints, clean []kernel.Range) {
	var present []kernel.Range
	for n := range uint64(len(m) * tablePages) {
		r := kernel.Range{Start: n * pageSize, End: (n + 1) * pageSize}
		if p := m[n/tablePages][n%tablePages]; p.contents != 0 {
			if present = append(present, r); !p.dirty {
				clean = append(clean, r)
			}
		}
	}
	found, err := takeFingerprints(func(addr uint64, page []byte) error {
		page[0] = m.at(addr)
		return nil
	}, seed, kernel.Joined(present))
	if err != nil {
		t.Fatal(err)
	}
	return found, kernel.Joined(clean)
}

// unchangedPages counts the pages that are taken for unchanged, and fails if one of them is not.
func unchangedPages(t rapid.TB, before, now *pageTables) (n int) {
	seed := maphash.MakeSeed()
	old, _ := before.scan(t, seed)
	found, clean := now.scan(t, seed)
	for _, r := range unmoved(clean, old, found) {
		for at := r.Start; at < r.End; at, n = at+pageSize, n+1 {
			if before.at(at) != now.at(at) {
				t.Fatalf("page %x has changed unnoticed", at)
			}
		}
	}
	return n
}

func TestUnmoved(t *testing.T) {
	for _, c := range []struct {
		name, before, now string
		tables            int
	}{
		{"nothing happens", "abc", "abc", 3},
		{"another is unmapped", "ab", "a", 1},
		{"to a free place", "a", "\x00a", 0},
		{"over another", "abc", "\x00ac", 1},
		{"over a similar one", "aac", "\x00ac", 1},
		{"in a chain", "baa", "\x00ba", 0},
		{"exchanged", "abc", "bac", 1},
	} {
		before, now := filled(c.before), filled(c.now)
		if got := unchangedPages(t, &before, &now); got != c.tables*tablePages {
			t.Errorf("%s: %d pages are unchanged, want %d tables", c.name, got, c.tables)
		}
	}
}

// TestExchangedTables exchanges two tables that differ in one page, and writes that page of a third.
func TestExchangedTables(t *testing.T) {
	for page := range tablePages {
		before := filled("aab")
		before[0][page].contents = 'x'
		now := pageTables{before[1], before[0], before[2]}
		now[2][page].contents, now[2][page].dirty = 'y', true
		if got := unchangedPages(t, &before, &now); got != tablePages-1 {
			t.Fatalf("page %d: %d pages are unchanged, want the rest of the third table", page, got)
		}
	}
}

func TestTablesMovedAtRandom(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		draw := func(n int) int { return rapid.IntRange(0, n-1).Draw(t, "n") }
		change := func(m *pageTables, dirty bool) {
			for range draw(8) {
				a, b, contents := draw(len(m)), draw(len(m)), "\x00ab"[draw(3)]
				m[a], m[b] = m[b], m[a]
				for k, end := draw(tablePages), tablePages-draw(tablePages); k < end; k++ {
					m[a][k].contents, m[a][k].dirty = contents, dirty
				}
			}
		}
		before := filled("aab")
		change(&before, false)
		now := before
		change(&now, true)
		unchangedPages(t, &before, &now)
	})
}
