package scratchdir

import (
	"os"
	"slices"
	"testing"
)

func TestKindsOfTempDir(t *testing.T) {
	top := resolve(t.TempDir())
	for name, want := range map[string]struct{ moves, whole, journalsOld bool }{
		"home/tmp":   {journalsOld: true},
		"submit/tmp": {journalsOld: true},
		"disk/me":    {moves: true, journalsOld: true},
		"disk/12345": {moves: true},
		"disk/7":     {moves: true, whole: true},
	} {
		dir := top + "/" + name
		if MakeTemp(dir) != "" || os.WriteFile(dir+"/old", nil, 0o600) != nil {
			t.Fatal("cannot make", dir)
		}
		s := Find([]string{"HOME=" + top + "/home", "SLURM_SUBMIT_DIR=" + top + "/submit", "SLURM_JOB_ID=7", "TMPDIR=" + dir}, "")
		names := NewNames(s, top+"/submit")
		if got := s.Temp == dir && names.Temporary(dir+"/new"); got != want.moves {
			t.Errorf("%s: new files are scratch files: %v", name, got)
		}
		if got := slices.Contains(s.PerJob, dir); got != want.whole {
			t.Errorf("%s: all of it moves: %v", name, got)
		}
		if got := !names.Temporary(dir + "/old"); got != want.journalsOld {
			t.Errorf("%s: a journal covers old files: %v", name, got)
		}
		if s.StoreTempWhole(top + "/submit"); slices.Contains(s.PerJob, dir) == want.journalsOld {
			t.Errorf("%s: without a journal, all of %q moves", name, s.PerJob)
		}
	}
}

func TestNoStandInForWhatIsNoPath(t *testing.T) {
	for _, dir := range []string{"", "relative", "/dev/null/tmp", "/proc/none/tmp"} {
		if got := MakeTemp(dir); got != "" {
			t.Errorf("%q gets a stand-in at %s", dir, got)
		}
	}
}
