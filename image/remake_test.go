package image

import (
	"os"
	"testing"
)

func TestRemovedStoreIsMadeAgain(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	state := t.TempDir() + "/state"
	store, err := OpenStore(state)
	check(err)
	defer func() { check(store.Close()) }()
	check(os.RemoveAll(state))
	made, err := store.CreateJob(1, -1, -1)
	check(err)
	check(made.Close())

	dir, err := OpenJob(state+"/jobs/1", 1)
	check(err)
	defer func() { check(dir.Close()) }()
	check(os.RemoveAll(state))
	w, err := dir.Create(Identity{Job: 1, Epoch: 2}, Options{})
	check(err)
	_, err = os.Stat(state + "/jobs/1/2")
	check(err)
	check(w.Abort())
}
