package progtest

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// MakeFileScript returns a script that opens, uses, links, removes and replaces a few files. Many commands fail. It
// logs their link counts, and whether their inode numbers and ctimes change while it waits. It needs $rank, and a command gate.
func MakeFileScript(seed uint64, gates int) string {
	r := rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // it has to be repeatable
	names := []string{"a", "b", "d/a", "d/b", "d/e/a", "$far/a", "$far/b"}
	commands := []string{
		"exec N<A", "exec N<>A", "exec N>>A", "exec N>A", "exec N<A; rm A", "exec N<>A; mv B A", "exec N<&-", "exec N<d",
		"echo X >&N", "echo X >&N", "read -u N line; echo $line", "cksum </dev/fd/N", "echo X >>A", "seq X >A", "seq X >B",
		"rm A", "mv A B", "ln A B", "ln -f A B", "sed -i 1d A", "mv A old; gzip -nf old", "rm -r d; mkdir -p d/e",
		"stat -c '%h %s' A B",
	}
	var s strings.Builder
	s.WriteString("far=$PWD/../far/$rank; mkdir -p $rank/d/e $far; cd $rank; exec 3<&- 4<&- 5<&- 6<&- 7<&- 8<&-\n")
	fmt.Fprintf(&s, "for f in %s; do seq 50 >$f; done\n", strings.Join(names, " "))
	fmt.Fprintf(&s, "look() { stat -c '%%n %%h %%i %%z' %s 2>/dev/null; true; }\n", strings.Join(names, " "))
	for step := 1; step <= gates+1; step++ {
		s.WriteString("{\n")
		for range 15 {
			pick := strings.NewReplacer("N", fmt.Sprint(3+r.IntN(6)), "X", fmt.Sprint(r.IntN(2000)), "A", names[r.IntN(len(names))], "B", names[r.IntN(len(names))])
			fmt.Fprintf(&s, "%s; echo $?\n", pick.Replace(commands[r.IntN(len(commands))]))
		}
		if s.WriteString("} >>log 2>/dev/null\n"); step <= gates {
			fmt.Fprintf(&s, "was=$(look); gate %d; diff <(echo \"$was\") <(look) >>log\n", step)
		}
	}
	return s.String() + "for n in {3..8}; do cksum </dev/fd/$n; done >>log 2>/dev/null; true\n"
}
