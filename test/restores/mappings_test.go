package restores

import (
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/lampause/lampause/pause"
)

// The kinds of mappings of the puppet.
const (
	anon = iota
	noReserve
	privateFile
	sharedFile
	sharedAnon
	memfd
	segment
)

const (
	slot      = 16 // units of 256 KiB
	readWrite = unix.PROT_READ | unix.PROT_WRITE
)

type command struct {
	process int
	verb    string
	args    []int
	reply   string // of the plain run
}

// region is what one mmap made, and has become since. It has two slots to itself, to move between them.
type region struct {
	name, kind, at, units int
	moved, refilled       bool
}

// script has a puppet that nothing disturbs carry out random commands, and records them.
type script struct {
	t       *rapid.T
	plain   *puppet
	imports bool        // the program imports mremap; otherwise it works only for what one mmap has made
	regions [][2]region // by process
	files   int
	done    []command
}

func (s *script) do(process int, verb string, args ...int) bool {
	reply := s.plain.do(process, verb, args...)
	if reply == "ok" || verb != "remap" { // lampause may merge more than the kernel does plainly
		s.done = append(s.done, command{process, verb, args, reply})
	}
	return reply == "ok"
}

func (s *script) draw(name string, from ...int) int { return rapid.SampledFrom(from).Draw(s.t, name) }

func (s *script) between(name string, lo, hi int) int { return rapid.IntRange(lo, hi).Draw(s.t, name) }

// protection is never that of code for a file that a userfaultfd may track: it leaves libraries alone.
func (s *script) protection(r *region) int {
	if r.kind == privateFile && !s.imports {
		return s.draw("protection", readWrite, unix.PROT_NONE, unix.PROT_READ)
	}
	return s.draw("protection", readWrite, unix.PROT_NONE, unix.PROT_READ, unix.PROT_READ|unix.PROT_EXEC)
}

// next returns commands that change the mappings.
func (s *script) next(changes int) []command {
	s.done = nil
	for range changes {
		who, i := s.between("process", 0, len(s.regions)-1), s.between("region", 0, 1)
		switch r, n := &s.regions[who][i], s.between("change", 0, 24); {
		case r.name == 0 || s.imports && (r.units == 0 || n == 23):
			s.create(who, r, 2*slot*i)
		case r.units == 0:
		case n == 24 && len(s.regions) == 1:
			s.do(who, "fork")
			s.regions = append(s.regions, s.regions[0])
		case n%4 == 3 && (who == 0 || !r.refilled): // a child merges parts only if its parent never wrote to them
			s.remap(who, r)
		default:
			s.changePart(who, r)
		}
	}
	return s.done
}

func (s *script) create(who int, r *region, at int) {
	s.files++
	*r = region{name: s.files, kind: s.draw("kind", anon, anon, anon, noReserve, privateFile, sharedFile, sharedAnon, memfd, segment), at: at, units: s.draw("units", 12, 4, 9, 1)}
	if r.kind == noReserve && !s.imports {
		r.kind = anon
	}
	s.do(who, "unmap", at, 2*slot)
	s.do(who, "map", at, r.units, r.kind, s.protection(r), s.files)
	if s.do(who, "protect", at, 1, readWrite) { // as an arena begins
		s.do(who, "write", at, r.units, s.files)
	}
}

// changePart leaves segments whole, as a checkpoint demands, and the contents of nameless shared memory mapped.
func (s *script) changePart(who int, r *region) {
	from := s.between("from", 0, r.units-1)
	at, units := r.at+from, s.between("units", 1, r.units-from)
	switch n := s.between("how", 0, 7); {
	case n < 3:
		s.do(who, "protect", at, units, s.protection(r))
	case n == 3:
		s.do(who, "advise", at, units, s.draw("advice", unix.MADV_DONTNEED, unix.MADV_DONTDUMP))
	case n == 4 && r.kind != segment && r.kind != sharedAnon:
		s.do(who, "unmap", at, units)
		r.units = max(from, min(r.units, (r.units-from-units)*slot)) // less if that was the end
	case n == 5 && r.kind <= noReserve && s.imports && !r.moved:
		r.refilled = s.do(who, "map", at, units, r.kind, s.protection(r), 0)
	case n == 6 && r.kind <= noReserve && s.imports && !r.moved && r.units < slot-1:
		s.do(who, "map", r.at+r.units, 1, r.kind, readWrite, 0)
		s.do(who, "write", r.at+r.units, 1, 1)
		r.units++
	}
	s.do(who, "write", at, units, s.between("value", 1, 250))
}

// remap makes the region uniform again, and resizes or moves it if the kernel has merged its parts.
func (s *script) remap(who int, r *region) {
	to, units := s.draw("to", r.at, r.at^slot), s.between("units", r.units, slot-1)
	if r.kind == segment || r.kind == sharedAnon {
		units = r.units
	}
	if s.do(who, "protect", r.at, r.units, readWrite) && s.do(who, "advise", r.at, r.units, unix.MADV_DODUMP) &&
		s.do(who, "write", r.at, r.units, units) && (units > r.units || r.kind >= sharedAnon) && s.do(who, "remap", r.at, r.units, to, units) {
		r.at, r.units, r.moved = to, units, r.moved || to != r.at
	}
}

// run wants the replies of the plain run.
func (p *puppet) run(list []command) {
	p.t.Helper()
	for _, c := range list {
		p.t.Logf("%v", c)
		if reply := p.do(c.process, c.verb, c.args...); reply != c.reply {
			p.t.Fatalf("%v: %s", c, reply)
		}
	}
}

func (p *puppet) memory(processes int) (list []string) {
	for who := range processes {
		list = append(list, p.do(who, "memory"))
	}
	return list
}

// Mappings of every kind keep their contents and protections, and mremap works wherever it does plainly.
func TestRandomMappings(t *testing.T) {
	imports, hides := build(t), build(t, "-DHIDDEN_MREMAP")
	rapid.Check(t, func(t *rapid.T) {
		program := rapid.SampledFrom([]string{imports, hides}).Draw(t, "program")
		p := start(t, program, anyBacking().Draw(t, "backing"), true)
		s := &script{t: t, plain: start(t, program, pause.BackingDisk, true), imports: program == imports, regions: make([][2]region, 1)}
		if rapid.Bool().Draw(t, "standby") {
			p.keepStandby()
		}
		p.run(s.next(10))
		for range 4 {
			processes := len(s.regions)
			want := s.plain.memory(processes)
			p.checkpoint()
			later := s.next(8)
			switch p.run(later); rapid.SampledFrom([]string{"rollback", "restart", "none"}).Draw(t, "fault") {
			case "none":
				continue
			case "restart":
				p.restart()
			case "rollback":
				if err := p.rollBack(); err != nil {
					wantSharedUnmapped(t, err)
					p.restart()
				}
			}
			if got := p.memory(processes); !slices.Equal(got, want) {
				t.Fatalf("memory:\n%q\nwant:\n%q", got, want)
			}
			p.run(later)
		}
		if got, want := p.memory(len(s.regions)), s.plain.memory(len(s.regions)); !slices.Equal(got, want) {
			t.Fatalf("memory at the end:\n%q\nwant:\n%q", got, want)
		}
	})
}

// wantSharedUnmapped accepts the one reason to refuse a rollback of mappings.
func wantSharedUnmapped(t *rapid.T, err error) {
	if !strings.Contains(err.Error(), "it has unmapped the shared memory") {
		t.Fatal(err)
	}
}
