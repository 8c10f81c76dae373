// Command testsum reads `go test -json` from its standard input, reports what
// failed and what was skipped, and ends with one line: "N passed, N failed, N
// skipped". Its exit status is 1 when something failed or nothing ran. Where
// $LAM_TEST_SKIPS names a file, a skip that is not listed in it is a failure.
// With -brief, skips are counted by their kind and not listed.
package main

import (
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"github.com/lampause/lampause/test/testreport"
)

func main() {
	// An interrupted run is reported, too: the command ends with its input.
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT)
	s := testreport.New(os.Stdout)
	s.Brief = slices.Contains(os.Args[1:], "-brief")
	if err := read(s); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	c := s.Finish()
	fmt.Println(c)
	if !c.OK() {
		os.Exit(1)
	}
}

func read(s *testreport.Summary) error {
	if name := os.Getenv("LAM_TEST_SKIPS"); name != "" {
		text, err := os.ReadFile(name)
		if err == nil {
			err = s.AllowSkips(name, string(text))
		}
		if err != nil {
			return err
		}
	}
	return s.Read(os.Stdin)
}
