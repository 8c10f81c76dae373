package api

import (
	"os/user"
	"slices"
	"strconv"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/config"
	"github.com/lampause/lampause/internal/control"
)

// groupKey is the setting that names the group of those who may start urgent jobs.
const groupKey = "LAM_URGENT_GROUP"

// mayDisplace refuses an urgent job, which stops other users' jobs, unless its user runs
// the daemons or is in the group that the machine's configuration names.
//
// Expected errors: apierror.Forbidden.
func (a *API) mayDisplace(c control.Caller) error {
	if c.RunsDaemons() {
		return nil
	}
	nothing := func(string) string { return "" } // the environment is not the site's
	set, err := config.LoadFiles(nothing, a.cfg.Site)
	if err != nil {
		return apierror.New(apierror.Forbidden, "who may stop the jobs of others is not known: %w", err)
	}
	name := set.Get(groupKey)
	if name == "" {
		return apierror.New(apierror.Forbidden, "only the user who runs the cluster may stop the jobs of others; urgent_group in %s names a group that may, too", a.cfg.Site)
	}
	id := name
	if _, err := strconv.ParseUint(name, 10, 32); err != nil {
		g, err := user.LookupGroup(name)
		if err != nil {
			return apierror.New(apierror.Forbidden, "urgent_group in %s: %w", a.cfg.Site, err)
		}
		id = g.Gid
	}
	if !slices.ContainsFunc(append([]uint32{c.GID}, c.Groups...), func(g uint32) bool { return strconv.FormatUint(uint64(g), 10) == id }) {
		return apierror.New(apierror.Forbidden, "only members of group %s may stop the jobs of others", name)
	}
	return nil
}
