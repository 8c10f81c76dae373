package rankenv

import "testing"

// Ranks in separate user namespaces cannot use CMA, and Open MPI 4 aborts if that was asked for.
func TestCMAIsOnlyChosenInPlaceOfADevice(t *testing.T) {
	const key = "OMPI_MCA_btl_vader_single_copy_mechanism"
	if got := parse(Make(nil, Target{}))[key]; (got != "") != hasCopyDevice() {
		t.Errorf("by default it is %q", got)
	}
	if got := parse(Make([]string{key + "=xpmem"}, Target{}))[key]; got != "cma" {
		t.Errorf("xpmem becomes %q", got)
	}
}
