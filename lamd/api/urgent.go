package api

import (
	"context"
	"fmt"
	"os/exec"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/config"
	"github.com/lampause/lampause/internal/api/control"
)

// groupKey is the setting that names the group of those who may start urgent jobs.
const groupKey = "LAM_URGENT_GROUP"

// mayDisplace refuses an urgent job, which stops other users' jobs, unless its user runs
// the daemons or is in the group that the machine's configuration names.
//
// Expected errors: apierror.Forbidden.
func (a *API) mayDisplace(ctx context.Context, c control.Caller) error {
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
	id, err := groupID(ctx, name)
	if err != nil {
		return apierror.New(apierror.Forbidden, "urgent_group in %s: %w", a.cfg.Site, err)
	}
	if !slices.ContainsFunc(append([]uint32{c.GID}, c.Groups...), func(g uint32) bool { return strconv.FormatUint(uint64(g), 10) == id }) {
		return apierror.New(apierror.Forbidden, "only members of group %s may stop the jobs of others", name)
	}
	return nil
}

// lookupLimit bounds the wait for the site's name service.
const lookupLimit = 10 * time.Second

// groupID returns the number of a group that is given by name or number. Without cgo, package user reads
// only /etc/group; getent(1) also asks LDAP and the like.
func groupID(ctx context.Context, name string) (string, error) {
	if _, err := strconv.ParseUint(name, 10, 32); err == nil {
		return name, nil
	}
	if g, err := user.LookupGroup(name); err == nil {
		return g.Gid, nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupLimit)
	defer cancel()
	entry, err := exec.CommandContext(ctx, "getent", "group", "--", name).Output()
	if err != nil {
		return "", fmt.Errorf("group %s was not found (getent: %w): check the name, or give its number", name, err)
	}
	fields := strings.Split(string(entry), ":")
	if len(fields) < 3 {
		return "", fmt.Errorf("getent group %s printed %q: give the group's number", name, entry)
	}
	return fields[2], nil
}
