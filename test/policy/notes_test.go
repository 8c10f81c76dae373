package policy

import (
	"go/ast"
	"testing"
)

// harmlessNotes has the functions that make notes which leave exit status 0, with why the result is right.
func harmlessNotes() map[string]string {
	return map[string]string{
		// Data was kept, or put back in full.
		"ledger.Apply":        "discarded lines were set aside",
		"playback.apply":      "discarded data was set aside",
		"process.discard":     "likewise, without a journal",
		"process.MoveAway":    "a file of lost work was renamed",
		"streams.moveToAlias": "the output continues under its old name",
		"solo.rollBackFiles":  "obsolete journals take room",

		// Nothing had to be put back.
		"undo.inheritDirs":    "the job has changed no file there",
		"undo.withoutJournal": "the job has not run since the checkpoint, or cannot have written",
		"solo.RunAgain":       "later checkpoints have no journal; a return to one has its own note",
		"solo.Restart":        "the program cannot ask for checkpoints",
		"store.TakeNotes":     "advice on room",

		// Others have changed it, as they might have in a plain run.
		"planner.NoteOfConflict": "the job has not changed that file",
		"playback.inform":        "a name that others use or own; the job does not see a leftover",
		"playback.nameWithdrawn": "others may miss new files until the job writes them again",
		"migrate.resolve":        "the program gets the version that it had, or the user has chosen",
		"process.FollowDirs":     "the job follows its renamed directory",
		"restart.Notes":          "connections to the outside are reset, which the program sees as an error",
		"pause.Rejoin":           "likewise",

		// It describes the machine, or matters only for speed.
		"fdkind.resetNetlink":   "events of the machine's devices and routes",
		"fdkind.makeDeleted":    "the name of a deleted file in /proc",
		"fdkind.makePty":        "the number of a pseudo-terminal",
		"fdkind.resetPipe":      "the capacity of a pipe",
		"process.Note":          "priorities, limits and rights that the new run does not grant",
		"migrate.noteAttribute": "likewise",
		"pod.restore":           "the binding of ranks",

		// It makes none.
		"api.notesText": "the headings of the kinds",
	}
}

// TestHarmlessNotesAreListed: a message either says that the result is right, or it gives 70.
func TestHarmlessNotesAreListed(t *testing.T) {
	listed := except(harmlessNotes())
	defer listed.check(t)
	for _, d := range productDeclarations(t) {
		harmless := false
		ast.Inspect(d.node, func(n ast.Node) bool {
			if sel, ok := n.(*ast.SelectorExpr); ok {
				harmless = harmless || sel.Sel.Name == "NoteInfo" || sel.Sel.Name == "NoteAttribute"
			}
			return !harmless
		})
		if harmless && !listed.has(d.name) {
			t.Errorf("%s makes a note that leaves exit status 0: if the result may differ, choose another kind; else add %q to harmlessNotes, and say why",
				d.file.at(d.node.Pos()), d.name)
		}
	}
}
