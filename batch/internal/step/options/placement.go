package options

import (
	"fmt"
	"math/big"
	"regexp"
	"strconv"
	"strings"
)

// The methods of --distribution.
const (
	Block      = "block"
	Cyclic     = "cyclic"
	FullCyclic = "fcyclic"
	Plane      = "plane"
	Arbitrary  = "arbitrary"
)

// Distribution is the value of --distribution. An empty method is the default.
type Distribution struct {
	Text                  string // for SLURM_DISTRIBUTION
	Nodes, Sockets, Cores string
	PlaneSize             int
	Pack, NoPack          bool
}

var methods = regexp.MustCompile(`^(?:\*|(block|cyclic|arbitrary|plane))(?::(?:\*|(block|f?cyclic))(?::(?:\*|(block|f?cyclic)))?)?$`)

func (d *Distribution) set(value string) error {
	*d = Distribution{}
	for part := range strings.SplitSeq(strings.ToLower(value), ",") {
		size, isPlane := strings.CutPrefix(part, "plane=")
		switch m := methods.FindStringSubmatch(part); {
		case m != nil:
			d.Text, d.Nodes, d.Sockets, d.Cores = part, m[1], m[2], m[3]
		case isPlane:
			d.Text, d.Nodes = Plane, Plane
			if err := number(&d.PlaneSize, 1)(size); err != nil {
				return err
			}
		case part == "pack" || part == "nopack":
			d.Pack, d.NoPack = part == "pack", part == "nopack"
		case part != "unknown": // salloc's word for the default
			return fmt.Errorf("%q is not a distribution such as block, cyclic:block, plane=2 or arbitrary", value)
		}
	}
	return nil
}

// Binding is the value of --cpu-bind.
type Binding struct {
	// Kind is none, threads, cores, sockets, ldoms, rank, rank_ldom, map_cpu, mask_cpu, map_ldom or
	// mask_ldom; empty for the default.
	Kind    string
	Text    string  // the list of a map or of masks, as given
	List    [][]int // for each task of a node, the CPUs or NUMA domains that the list names
	Verbose bool
}

var bindingWord = regexp.MustCompile(`^(?:(v|verbose|q|quiet)|(no|none|rank|rank_ldom|threads?|cores?|sockets?|ldoms?)|(map|mask)_?(cpu|ldom)[:=](.+))$`)

func (b *Binding) set(value string) error {
	*b = Binding{}
	var items []string
	for word := range strings.SplitSeq(value, ",") {
		switch m := bindingWord.FindStringSubmatch(strings.ToLower(word)); {
		case word == "":
		case m == nil && items != nil:
			items = append(items, word)
		case m == nil:
			return fmt.Errorf("%q is not a binding such as none, cores, sockets or map_cpu:0,2", word)
		case m[1] != "":
			b.Verbose = m[1][0] == 'v'
		case m[3] != "":
			b.Kind, items = m[3]+"_"+m[4], []string{word[strings.IndexAny(word, ":=")+1:]}
		case strings.HasPrefix(m[2], "no"):
			b.Kind, items = "none", nil
		case strings.HasPrefix(m[2], "rank"):
			b.Kind, items = m[2], nil
		default:
			b.Kind, items = strings.TrimSuffix(m[2], "s")+"s", nil
		}
	}
	items, err := repeated(items)
	b.Text = strings.Join(items, ",")
	for _, item := range items {
		ids := b.members(strings.ToLower(item))
		if ids == nil {
			return fmt.Errorf("%q is not valid in %s", item, b.Kind)
		}
		b.List = append(b.List, ids)
	}
	return err
}

// members returns what an item of the list names, nil if it is malformed.
func (b *Binding) members(item string) (ids []int) {
	digits, hex := strings.CutPrefix(item, "0x")
	if strings.HasPrefix(b.Kind, "map") {
		base := 10
		if hex {
			base = 16
		}
		if id, err := strconv.ParseUint(digits, base, 16); err == nil {
			ids = []int{int(id)}
		}
		return ids
	}
	if mask, ok := new(big.Int).SetString(digits, 16); ok && mask.Sign() > 0 {
		for id := range mask.BitLen() {
			if mask.Bit(id) == 1 {
				ids = append(ids, id)
			}
		}
	}
	return ids
}
