package mpilib

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// askLimit bounds the question to an interpreter.
const askLimit = 10 * time.Second

// Python returns the mpi4py file that a Python interpreter or script would load; "" if the program
// is neither, or has no mpi4py. File then tells which MPI that is. env is the environment of the
// program.
func Python(ctx context.Context, path string, env []string) string {
	interpreter := []string{path}
	if !isPython(path) {
		if interpreter = shebang(path); len(interpreter) == 0 || !isPython(interpreter[len(interpreter)-1]) {
			return ""
		}
	}
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	const question = "import importlib.util as u\ntry: print(u.find_spec('mpi4py.MPI').origin)\nexcept Exception: pass"
	cmd := exec.CommandContext(ctx, interpreter[0], append(interpreter[1:], "-c", question)...) //nolint:gosec // the user's own program
	cmd.Env = env
	said, err := cmd.Output()
	if err != nil {
		return "" // starting the program shows the error
	}
	return strings.TrimSpace(string(said))
}

// isPython reports whether a program is called python, python3, python3.11 or the like.
func isPython(path string) bool {
	rest, ok := strings.CutPrefix(filepath.Base(path), "python")
	return ok && strings.Trim(rest, "0123456789.") == ""
}

// shebang returns the interpreter that the first line of a script names, with
// /usr/bin/env in front where the line has it.
func shebang(path string) []string {
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }() // read only
	line, _ := bufio.NewReaderSize(f, 256).ReadSlice('\n')
	text, ok := strings.CutPrefix(string(line), "#!")
	words := strings.Fields(text)
	if !ok || len(words) == 0 {
		return nil
	}
	if filepath.Base(words[0]) == "env" && len(words) > 1 {
		return words[:2]
	}
	return words[:1]
}
