package pause

import (
	"os"
	"strconv"
	"strings"

	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/process"
)

// ownNamespace returns the kind of namespace, such as "net", if o refers to a namespace that both its
// process and that process's init are in; otherwise "". After a restart the descriptor refers to their
// new namespace. Time namespaces are excluded: a restart gives the program a different one from init's.
func ownNamespace(o *openFile) string {
	kind, _, ok := strings.Cut(o.link, ":[")
	if !ok || strings.Contains(kind, "/") || kind == "time" {
		return ""
	}
	dir := "/proc/" + strconv.Itoa(o.p.PID)
	for _, in := range []string{dir + "/ns", proc.Root(o.p.PID) + process.InitNamespaces} {
		if link, err := os.Readlink(in + "/" + kind); err != nil || link != o.link {
			return "" // it is refused as a file that a restart would not find
		}
	}
	return kind
}
