package compat

import (
	"bytes"
	"encoding/gob"
	"encoding/json"
	"flag"
	"fmt"
	"go/constant"
	"go/types"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/tools/go/packages"

	"github.com/lampause/lampause/internal/check/formattest"
	"github.com/lampause/lampause/internal/check/tier"
	"github.com/lampause/lampause/internal/podapi"
	"github.com/lampause/lampause/internal/stream"
)

var update = flag.Bool("update", false, "record the pod protocol, if its version has no record yet")

// TestPodProtocol fails if what daemons and pods send each other changes while podapi.Version stays.
func TestPodProtocol(t *testing.T) {
	tier.Cluster(t)
	path := fmt.Sprintf("testdata/podapi-%d.txt", podapi.Version)
	now := strings.Join(describeProtocol(t).missingIn(nil), "\n") + "\n"
	if _, err := os.Stat(path); err != nil && !*update {
		t.Fatalf("%v: record the new version with -update", err)
	} else if err != nil {
		formattest.Must(t, os.WriteFile(path, []byte(now), 0o644))
	}
	if diff := cmp.Diff(read(t, path), now); diff != "" {
		t.Errorf("the protocol is not that of version %d. Raise podapi.Version, decide in lamd/node/protocol.go whether older pods "+
			"can still be driven, and replace the record with -update (-recorded +now):\n%s", podapi.Version, diff)
	}
}

// describeProtocol lists the paths, ops and kinds of events, and the fields of all messages.
func describeProtocol(t *testing.T) set {
	// Beside all types of podapi: those that travel as raw JSON or bytes, or belong to other packages.
	carried := map[string][]string{
		module + "internal/podapi":     nil,
		module + "lamd/pod/record":     nil,
		module + "internal/stream":     {"Mark"},
		module + "internal/state/bulk": {"Outline", "Want"},
		module + "internal/control":    {"OutputAck"},
		module + "internal/meter":      {"Reading"},
		module + "job":                 {"Output"},
	}
	wire := set{"marks travel as " + describeMarks(t): true}
	cfg := &packages.Config{Context: t.Context(), Dir: root, Env: buildEnv(), BuildFlags: buildFlags(), Mode: packages.NeedName | packages.NeedTypes}
	for _, p := range loadPackages(t, cfg, slices.Collect(maps.Keys(carried))...) {
		for _, name := range p.Types.Scope().Names() {
			switch o := p.Types.Scope().Lookup(name).(type) {
			case *types.Const:
				if carried[p.PkgPath] == nil && o.Exported() && o.Val().Kind() == constant.String {
					wire[p.Name+" "+o.Val().ExactString()] = true
				}
			case *types.TypeName:
				if p.Name == "podapi" || slices.Contains(carried[p.PkgPath], name) {
					wire.addValue(name, o.Type(), nil)
				}
			}
		}
	}
	// That is an image's manifest, which has a version of its own.
	maps.DeleteFunc(wire, func(field string, _ bool) bool { return strings.HasPrefix(field, "Outline.shape.") })
	return wire
}

// describeMarks names the encoding of socket marks, and their fields as gob knows them: by Go names, not by tags.
// The bytes cannot be recorded, as gob numbers its types in the order of their first use.
func describeMarks(t *testing.T) string {
	text, err := stream.EncodeMarks([]stream.Mark{{Cookie: 7}})
	formattest.Must(t, err)
	var packed []byte
	var marks []stream.Mark
	if json.Unmarshal(text, &packed) != nil || gob.NewDecoder(bytes.NewReader(packed)).Decode(&marks) != nil {
		return string(text)
	}
	return fmt.Sprintf("base64 of the gob of %#v", marks)
}
