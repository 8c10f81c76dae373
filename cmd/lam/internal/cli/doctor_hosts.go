package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/hosts"
	"github.com/lampause/lampause/lamd/doctor"
)

// hostGroup is a line of the table: hosts with the same finding.
type hostGroup struct {
	doctor.Result
	hosts   []job.NodeID
	details []string
}

// groups puts findings together. A check that passes on several hosts takes one line, whatever the
// figures are; wide keeps a line for each.
func groups(all []hosts.Finding, wide bool) []hostGroup {
	var checks []string
	for _, f := range all {
		if !slices.Contains(checks, f.Check) {
			checks = append(checks, f.Check)
		}
	}
	var out []hostGroup
	for _, f := range all {
		i := slices.IndexFunc(out, func(g hostGroup) bool {
			return !wide && g.Check == f.Check && g.Status == f.Status && (f.Status == doctor.OK || g.Detail == f.Detail)
		})
		if i < 0 {
			i, out = len(out), append(out, hostGroup{Result: f.Result})
		}
		if f.Host != "" {
			out[i].hosts = append(out[i].hosts, job.NodeID(f.Host))
		}
		if !slices.Contains(out[i].details, f.Detail) {
			out[i].details = append(out[i].details, f.Detail)
		}
	}
	slices.SortStableFunc(out, func(a, b hostGroup) int {
		return slices.Index(checks, a.Check) - slices.Index(checks, b.Check)
	})
	return out
}

// text names up to two details.
func (g hostGroup) text() string {
	const shown = 2
	text := strings.Join(g.details[:min(len(g.details), shown)], "; ")
	if more := len(g.details) - shown; more > 0 {
		text += fmt.Sprintf("; and %d more", more)
	}
	return text
}

// showHosts prints what was found on hosts, and below the table the cures, each once.
func (out printer) showHosts(all []hosts.Finding) error {
	var rows [][]string
	var results []doctor.Result
	var cures []string
	for _, g := range groups(all, out.Format == cmdline.FormatWide) {
		where := cmp.Or(foldNodes(g.hosts), "all")
		rows = append(rows, []string{g.Check, out.paint(g.Status), where, g.text()})
		results = append(results, g.Result)
		if g.Cure == "" {
			continue
		}
		cures = append(cures, fmt.Sprintf("\n%s (%s): %s\n", g.Check, where, g.Cure))
	}
	if err := out.Emit(all, []string{"CHECK", out.paint("STATUS"), "HOSTS", "DETAIL"}, rows); err != nil {
		return err
	}
	if out.Format != cmdline.FormatJSON {
		if _, err := fmt.Fprint(out.Stdout, strings.Join(cures, "")); err != nil {
			return fmt.Errorf("print: %w", err)
		}
	}
	if !doctor.Healthy(results) {
		return cmdline.WithExit(exitUnhealthy, nil)
	}
	return nil
}
