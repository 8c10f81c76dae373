package rankenv

import "testing"

func TestMPILibrary(t *testing.T) {
	const library = "/opt/mpich/lib/libmpi.so.12"
	env := Make(nil, Target{Pod: true, Fabric: "socket", MPILibrary: library})
	if got := parse(env)["LD_LIBRARY_PATH"]; got != StubDir || MPILibraryOf(env) != library {
		t.Errorf("a rank has %q", env)
	}
	if got := Overrule(env, "app", nil); got != nil {
		t.Errorf("changed again: %q", got)
	}
	loaded := append(env, "LD_LIBRARY_PATH=/module:"+StubDir)
	task := parse(loaded)
	ForTask(task, PodLink)
	for _, got := range []vars{task, parse(Overrule(loaded, "app", nil))} {
		if got["LD_LIBRARY_PATH"] != StubDir+":/module" {
			t.Errorf("after a module: %q", got["LD_LIBRARY_PATH"])
		}
	}
	if got := MPILibraryOf(Make(env, Target{Pod: true})); got != "" {
		t.Errorf("another job inherits %s", got)
	}
}
