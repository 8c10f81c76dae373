package script

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// roomWarning says that the memory which a submission asks for would not fit into the directory of its checkpoints;
// "" if it would, or if either is not known. The program may use less, so that is no reason to refuse.
func (s *Submission) roomWarning(text string) string {
	words := slices.Concat(directives(text), []string{"--mem=" + os.Getenv("SBATCH_MEM_PER_NODE")}, s.Options)
	memory := requestedMemory(words)
	if memory == 0 {
		return ""
	}
	dir, err := filepath.Abs(cmp.Or(s.Dir, ".lam"))
	if err != nil {
		return ""
	}
	space, err := image.SpaceAt(dir)
	if err != nil || space.Size == 0 || float64(space.Free) >= memory {
		return ""
	}
	return fmt.Sprintf("the job asks for %s of memory, and %s has room for %s; if it uses more than that, it runs without checkpoints: choose another directory with --lam-dir",
		job.SizeText(int64(memory)), dir, job.SizeText(int64(space.Free))) //nolint:gosec // below memory
}

// requestedMemory returns the bytes that options of sbatch ask for on all nodes, at least; 0 if they do not say.
func requestedMemory(words []string) float64 {
	count := func(long, short string) float64 {
		least, _, _ := strings.Cut(lastValue(words, long, short), "-")
		n, _ := strconv.ParseUint(least, 10, 20) // sbatch judges it
		return float64(max(1, n))
	}
	size := func(long string) float64 {
		value := lastValue(words, long, "")
		if strings.Trim(value, "0123456789") == "" {
			value += "M"
		}
		n, _ := job.ParseSize(strings.TrimSuffix(strings.ToUpper(value), "B"))
		return float64(n)
	}
	nodes := count("--nodes", "-N")
	tasks := max(count("--ntasks", "-n"), nodes*count("--ntasks-per-node", ""))
	return min(1<<62, cmp.Or(nodes*size("--mem"), tasks*count("--cpus-per-task", "-c")*size("--mem-per-cpu")))
}

// lastValue returns the value that words give to an option in the end; "" for none. short may be empty.
func lastValue(words []string, long, short string) (value string) {
	for i, word := range words {
		switch {
		case (word == long || word == short) && i+1 < len(words):
			value = words[i+1]
		case strings.HasPrefix(word, long+"="):
			value = cmp.Or(word[len(long)+1:], value)
		case short != "" && strings.HasPrefix(word, short):
			value = word[len(short):]
		}
	}
	return strings.Trim(value, `"'`)
}
