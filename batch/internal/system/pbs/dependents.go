package pbs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
)

// dependencies are the ids in a depend attribute by their type, such as afterok, or beforeok in the job that
// others wait for.
type dependencies map[string][]string

// parseDependencies reads TYPE:ID@SERVER:ID@SERVER,TYPE:ID@SERVER.
func parseDependencies(text string) dependencies {
	all := dependencies{}
	for list := range strings.SplitSeq(text, ",") {
		words := strings.Split(list, ":")
		for _, word := range words[1:] {
			id, server, _ := strings.Cut(word, "@")
			if _, own, _ := strings.Cut(id, "."); !strings.HasPrefix(server, own) {
				id = word
			}
			all[words[0]] = append(all[words[0]], id)
		}
	}
	return all
}

// readDependents returns the id by which other jobs wait for this one, and the dependencies of that id. They can
// wait only for the whole array of a subjob.
func (r *run) readDependents(ctx context.Context, attrs map[string]string) (string, dependencies) {
	if array := attrs["array_id"]; array != "" {
		attrs, _ = readAttributes(ctx, r.Client, array) // the next call tries again
		return array, parseDependencies(attrs["depend"])
	}
	return r.id, parseDependencies(attrs["depend"])
}

// warnOfDependents names the jobs that the server will delete when this run ends unfinished. It deletes them even
// after moveDependents, as a running job keeps its list of them.
func (r *run) warnOfDependents(ctx context.Context, attrs map[string]string) {
	_, all := r.readDependents(ctx, attrs)
	doomed, advice := all["beforeok"], "ends with 75: submit it with --lam-exit-zero, or let them wait with afterany"
	if r.Settings.ExitZero {
		doomed, advice = all["beforenotok"], "ends with 0: submit it without --lam-exit-zero, or let them wait with afterany"
	}
	r.warning.Lock()
	defer r.warning.Unlock()
	if doomed = slices.DeleteFunc(doomed, func(id string) bool { return slices.Contains(r.warned, id) }); len(doomed) > 0 {
		r.warned = append(r.warned, doomed...)
		r.Warn("PBS deletes the jobs that wait for this one (%s) if it reaches its walltime and %s", strings.Join(doomed, ", "), advice)
	}
}

// moveDependents has the jobs that wait for the end of this one wait for its successor.
func (r *run) moveDependents(ctx context.Context, successor string) {
	attrs, err := readAttributes(ctx, r.Client, r.id) // some may have come since the last look
	if err != nil {
		r.Warn("jobs that depend on this one do not wait for its successor %s: %v", successor, err)
	}
	awaited, all := r.readDependents(ctx, attrs)
	for _, outcome := range []string{"ok", "any", "notok"} {
		for _, id := range all["before"+outcome] {
			if id == successor {
				continue
			}
			if err := r.moveDependent(ctx, id, "after"+outcome, awaited, successor); err != nil && !isForgotten(err) {
				r.Warn("job %s does not wait for the successor %s: %v", id, successor, err)
			}
		}
	}
	r.warnOfDependents(ctx, attrs)
}

// moveDependent changes one list of a job. qalter replaces the list, and other jobs may change it at the same time,
// so it is read again until it has the successor.
func (r *run) moveDependent(ctx context.Context, id, kind, awaited, successor string) (failed error) {
	const attempts = 5
	for range attempts {
		attrs, err := readAttributes(ctx, r.Client, id)
		list := parseDependencies(attrs["depend"])[kind]
		if err != nil || slices.Contains(list, successor) || len(list) == 0 {
			return err
		}
		if awaited == r.id {
			list = slices.DeleteFunc(list, func(other string) bool { return other == awaited })
		}
		_, failed = r.Run(ctx, nil, locate(r.Client, "qalter"), "-W", "depend="+kind+":"+strings.Join(append(list, successor), ":"), id)
	}
	return cmp.Or(failed, fmt.Errorf("its %s list keeps changing", kind))
}
