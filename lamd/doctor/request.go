package doctor

import (
	"fmt"
	"slices"
	"strings"
)

// ForAdministrator returns the one sentence that asks for what the checks found missing on host and only root can
// change; "" if there is nothing of the kind.
func ForAdministrator(checks []Result, host string) string {
	var requests []string
	purpose := "so that my jobs can survive the loss of a node"
	for _, r := range checks {
		if r.Status != Missing || r.Request == "" || slices.Contains(requests, r.Request) {
			continue
		}
		if requests = append(requests, r.Request); explains(r, OneNode) {
			purpose = "so that I can checkpoint my jobs"
		}
	}
	if len(requests) == 0 {
		return ""
	}
	return fmt.Sprintf("Could you please %s on the compute nodes (I tried %s), %s with lampause, which runs without root?",
		strings.Join(requests, " and "), host, purpose)
}

// asking adds a Request to a result that is not OK.
func (r Result) asking(request string) Result {
	if r.Status != OK {
		r.Request = request
	}
	return r
}

// allowNamespaces returns the Request for a kind of namespace that is forbidden, by its key in sysctl.
func allowNamespaces(key string) string {
	switch {
	case unlessAppArmor("") != "":
		return "install the AppArmor profile share/apparmor/lampause"
	case key == "user" && sysctl("kernel.unprivileged_userns_clone") == "0":
		return "set the sysctl kernel.unprivileged_userns_clone=1"
	}
	return "set the sysctl user.max_" + key + "_namespaces=65536"
}
