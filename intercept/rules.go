package intercept

import (
	"slices"

	"golang.org/x/sys/unix"
)

// Rule announces a call when all its tests hold.
type Rule struct {
	nr       uint32
	tests    []Test
	frequent bool
}

// On returns a rule for the call with the number nr.
func On(nr int32, tests ...Test) Rule { return Rule{nr: uint32(nr), tests: tests} }

// Frequent marks rules whose calls programs make often, and returns the rules. A filter tries them first.
func Frequent(rules ...Rule) []Rule {
	for i := range rules {
		rules[i].frequent = true
	}
	return rules
}

// Test is a condition on the lower half of an argument.
type Test struct {
	arg  int
	op   uint16
	k    uint32
	want bool // the result of comparing the argument with k
}

// Is holds if an argument equals k.
func Is(arg int, k uint32) Test { return Test{arg, unix.BPF_JEQ, k, true} }

// IsNot holds if an argument differs from k.
func IsNot(arg int, k uint32) Test { return Test{arg, unix.BPF_JEQ, k, false} }

// Has holds if an argument has one of the bits.
func Has(arg int, bits uint32) Test { return Test{arg, unix.BPF_JSET, bits, true} }

// Lacks holds if an argument has none of the bits.
func Lacks(arg int, bits uint32) Test { return Test{arg, unix.BPF_JSET, bits, false} }

// AtLeast holds if an argument is k or more.
func AtLeast(arg int, k uint32) Test { return Test{arg, unix.BPF_JGE, k, true} }

// AtMost holds if an argument is k or less.
func AtMost(arg int, k uint32) Test { return Test{arg, unix.BPF_JGT, k, false} }

// holds evaluates the test as the filter does.
func (t Test) holds(args [6]uint64) bool {
	v := uint32(args[t.arg]) //nolint:gosec // the lower half
	switch t.op {
	case unix.BPF_JEQ:
		return (v == t.k) == t.want
	case unix.BPF_JGE:
		return (v >= t.k) == t.want
	case unix.BPF_JGT:
		return (v > t.k) == t.want
	}
	return (v&t.k != 0) == t.want
}

// Holds reports whether the rule's tests hold for the arguments of a call.
func (r Rule) Holds(args [6]uint64) bool {
	return !slices.ContainsFunc(r.tests, func(t Test) bool { return !t.holds(args) })
}

// announces reports whether some rule holds for a call.
func announces(all []Rule, nr uint64, args [6]uint64) bool {
	return slices.ContainsFunc(all, func(r Rule) bool { return uint64(r.nr) == nr && r.Holds(args) })
}

// rulesOf returns the rules of some handlers for a backend, the frequent ones first.
func rulesOf(b backend, handlers []Handler) []Rule {
	var frequent, rare []Rule
	for _, h := range handlers {
		for _, r := range h.Rules() {
			if r.frequent {
				frequent = append(frequent, r)
			} else {
				rare = append(rare, r)
			}
		}
	}
	return slices.DeleteFunc(append(frequent, rare...), b.omits)
}
