package job

import (
	"slices"
	"strings"
)

// Findings returns the notes which say that a job's result may differ from that of an undisturbed run. A
// user who chose a weaker policy than FilesUndo has accepted that files are not rolled back. A kind
// that is not known is a finding.
func Findings(policy FilePolicy, notes []Note) []Note {
	var found []Note
	for _, n := range notes {
		switch n.Kind {
		case NoteAttribute, NoteInfo, NoteMore:
		case NoteDirectory, NoteFile, NoteOverwritten:
			if policy == FilesUndo {
				found = append(found, n)
			}
		case NoteCallback:
			if !namesOnlyStopped(n.Text) {
				found = append(found, n)
			}
		default:
			found = append(found, n)
		}
	}
	return found
}

// namesOnlyStopped recognises a note that releases up to 0.5 have stored with the jobs that they vacated. Those callbacks
// have not failed: they run when their processes go on.
func namesOnlyStopped(text string) bool {
	stopped := strings.Count(text, " has not returned, as the process is stopped")
	return stopped > 0 && stopped == strings.Count(text, `callback "`)
}

// Verdict returns the exit status of any command whose program ended with code, given the notes of all
// its rollbacks and restarts: ExitInternal in place of 0 if there are Findings.
func Verdict(code int, policy FilePolicy, notes []Note) int {
	if code == 0 && len(Findings(policy, notes)) > 0 {
		return ExitInternal
	}
	return code
}

// FindingsText names the Findings for the user, one to a line; "" if there are none.
func FindingsText(policy FilePolicy, notes []Note) string {
	found := Texts(Findings(policy, notes))
	if len(found) == 0 {
		return ""
	}
	slices.Sort(found)
	return "the result may differ from that of an undisturbed run; check:\n  " + strings.Join(slices.Compact(found), "\n  ")
}
