package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/version"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// claim finds the pods that an earlier daemon of this node left, before
// anybody can ask for them: each is in the manager from now on, and busy until
// meet is called for it, once. Whether its supervisor lives is not known yet.
//
// Expected errors: statefile.ErrNewer or errOtherBuild, and no pod was touched; those of the file system.
func (m *pods) claim(ctx context.Context) ([]claimed, error) {
	entries, err := os.ReadDir(m.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("adopt pods: %w", err)
	}
	var out []claimed
	for _, e := range entries {
		dir := filepath.Join(m.dir, e.Name())
		id, err := job.ParsePodID(e.Name())
		if err != nil {
			continue
		}
		spec, serr := readSpec(dir)
		if errors.Is(serr, statefile.ErrNewer) {
			return out, fmt.Errorf("adopt pods: %w", serr)
		}
		if serr == nil {
			if err := refuseOtherBuild(ctx, dir, spec.Build); err != nil {
				return out, fmt.Errorf("adopt pod %v: %w", id, err)
			}
		}
		unlock, err := m.busy.Lock(ctx, id)
		if err != nil {
			return out, fmt.Errorf("adopt pods: %w", err)
		}
		p := m.open(id, dir, spec)
		if serr != nil {
			m.log.Warn().Err(serr).Uint64("job", uint64(id.Job)).Msg("directory of a pod without a specification")
		} else if !spec.Standby {
			m.put(p)
		}
		out = append(out, claimed{pod: p, unlock: unlock, unnamed: serr != nil || spec.Standby})
	}
	return out, nil
}

var errOtherBuild = errors.New("it runs under another build of lampause")

// refuseOtherBuild keeps the daemon from starting above a living pod that it cannot drive, as meet would end that pod.
func refuseOtherBuild(ctx context.Context, dir, build string) error {
	own := version.Build().String()
	if build == own {
		return nil
	}
	conn, err := dialPod(ctx, dir) // a supervisor that is stopped accepts, too
	if errors.Is(err, unix.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil { // after any other error the pod may live, too
		_ = conn.Close() // nothing was sent
	}
	return fmt.Errorf("%w (%s; this is %s), and is left as it is: put back the lamd that started it, "+
		"or end the cluster with `lam halt` and boot it again", errOtherBuild, cmp.Or(build, "release 0.5 or earlier"), own)
}

// claimed is a pod that claim found.
type claimed struct {
	pod     *localPod
	unlock  func()
	unnamed bool // its incarnation is not known, or it is on standby: it is only ended
}

// meet adopts a claimed pod if its supervisor answers. If not, whatever is
// left of it is ended and swept, and gone is true: no process of the pod is
// left. A pod that cannot be ended stays in the manager.
func (m *pods) meet(ctx context.Context, c claimed) (gone bool, err error) {
	defer c.unlock()
	p := c.pod
	err = errors.New("no specification, or that of a standby")
	if !c.unnamed {
		err = p.greet(ctx)
	}
	if err == nil {
		m.tellUp(p)
		return false, nil
	}
	if ctx.Err() != nil { // this daemon ends: nothing was learnt of the pod
		return false, nil
	}
	m.log.Warn().Err(err).Uint64("job", uint64(p.id.Job)).Msg("pod not adopted")
	if err := m.end(ctx, p); err != nil {
		if !c.unnamed {
			m.tellUp(p)
		}
		return false, fmt.Errorf("end a pod that does not answer: %w", err)
	}
	return !c.unnamed, nil
}

// readSpec reads what writePodDir wrote, from a file that only this daemon's user can
// have written.
func readSpec(dir string) (podapi.PodSpec, error) {
	var spec podapi.PodSpec
	path := filepath.Join(dir, specFile)
	if owner, err := ownerOf(dir); err != nil {
		return spec, err
	} else if owner != os.Geteuid() {
		path = ownSpec(dir)
	}
	err := specFormat.Load(path, &spec)
	return spec, err
}

// greet asks a supervisor to identify itself.
func (p *localPod) greet(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, nodeapi.ShortMax)
	defer cancel()
	var st podapi.Status
	if err := p.call(ctx, http.MethodGet, podapi.PathStatus, nil, &st); err != nil {
		return err
	}
	p.met(st)
	return nil
}
