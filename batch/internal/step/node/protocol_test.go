package node

import (
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// fields lists what gob sends of a type: it matches fields by name and kind, and silently drops the others.
func fields(path string, typ reflect.Type) (all []string) {
	switch typ.Kind() {
	case reflect.Pointer:
		return fields(path, typ.Elem())
	case reflect.Slice, reflect.Array:
		return fields(path+"[]", typ.Elem())
	case reflect.Map:
		return fields(path+"["+typ.Key().Kind().String()+"]", typ.Elem())
	case reflect.Struct:
		for f := range typ.Fields() {
			if f.IsExported() {
				all = append(all, fields(path+"."+f.Name, f.Type)...)
			}
		}
	}
	if all == nil {
		return []string{path + " " + typ.Kind().String()}
	}
	return all
}

func TestVersion1StaysServed(t *testing.T) {
	now := slices.Concat(fields("Order", reflect.TypeFor[Order]()), fields("Report", reflect.TypeFor[Report]()), fields("setup", reflect.TypeFor[setup]()),
		[]string{AgentFlag, TaskFlag, strings.TrimSpace(greeting)})
	released, err := os.ReadFile("testdata/version1.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.SplitSeq(strings.TrimSpace(string(released)), "\n") {
		if !slices.Contains(now, line) {
			t.Errorf("an srun in a released checkpoint uses %s", line)
		}
	}
}

func TestLaterVersionIsRefused(t *testing.T) {
	if err := new(agent).serve(t.Context(), Order{Version: Version + 1, Store: &Store{}}); err == nil || !strings.Contains(err.Error(), "newer release") {
		t.Errorf("got %v", err)
	}
}
