package conduct

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// imageCopies is the image of a pod in a checkpoint, on its way to K nodes.
type imageCopies struct {
	pod     job.PodIndex
	written job.Written
	bytes   int64
	holders []job.NodeID // the first is the pod's own node
	tried   []job.NodeID
	copying []copying // in flight
	reason  string
	done    bool
}

// copying is a copy of an image that is on its way to a node.
type copying struct {
	to    job.NodeID
	begun time.Duration
	late  bool // another node gets one, too
}

// healKey names a copy that replaces a lost one.
type healKey struct {
	epoch job.Epoch
	pod   job.PodIndex
	node  scheduler.NodeRef
}

// smallCluster is the largest cluster in which a copy goes to the next node by name. In a larger one, such
// neighbours are likely to share a chassis and its power, so the copy goes half-way round the list.
const smallCluster = 8

// spareBytes is how much of a checkpoint a spare takes in any case. One link and one disk need about a second for it.
const spareBytes = 1 << 30

// spareTakes returns the pods whose first replica goes to their intended spare. Of large images a spare takes as
// much as a node with ranks writes, which is its own image and a replica, so that no checkpoint waits for the spare.
func spareTakes(pods []scheduler.Pod, sizes map[job.PodIndex]int64) map[job.PodIndex]bool {
	most := int64(spareBytes)
	for _, size := range sizes {
		most = max(most, 2*size)
	}
	takes, has := map[job.PodIndex]bool{}, map[job.NodeID]int64{}
	for _, p := range pods {
		if sum := has[p.Intended] + sizes[p.Index]; sum <= most {
			takes[p.Index], has[p.Intended] = true, sum
		}
	}
	return takes
}

// targets returns where copies of a pod's image may go, best first: the pod's intended spare if the pod is among
// onSpare, then the nodes after the pod's own in the order of names, so that load and risk are spread. Nodes whose
// disks were late come last. Callers seldom need more than the first target, so the others are computed lazily.
func (c *conductor) targets(p job.PodIndex, onSpare map[job.PodIndex]bool) iter.Seq[job.NodeID] {
	return func(yield func(job.NodeID) bool) {
		var late []job.NodeID
		offer := func(n job.NodeID) bool {
			if c.lateUntil(n) == 0 {
				return yield(n)
			}
			late = append(late, n)
			return true
		}
		own, in := c.j.Pods[p].Node, c.j.Pods[p].Intended
		hasSpare := in != own && c.l.st.Nodes[in].State == scheduler.Alive
		if hasSpare && onSpare[p] && !offer(in) {
			return
		}
		from := c.l.openAt[own]
		if len(c.l.open) > smallCluster {
			from += len(c.l.open)/2 - 1
		}
		for i := range c.l.open {
			if n := c.l.open[(from+i)%len(c.l.open)].ID; n != own && n != in && !offer(n) {
				return
			}
		}
		if hasSpare && !onSpare[p] && !offer(in) {
			return
		}
		slices.SortStableFunc(late, func(a, b job.NodeID) int { return cmp.Compare(c.lateUntil(a), c.lateUntil(b)) })
		slices.Values(late)(yield)
	}
}

// first returns the first n targets.
func first(targets iter.Seq[job.NodeID], n int) (out []job.NodeID) {
	for to := range targets {
		if len(out) == n {
			break
		}
		out = append(out, to)
	}
	return out
}

// prefetch has the first targets of each pod receive its image while it is written. Ranks that wait for their
// images need the disks for that.
func (c *conductor) prefetch(r *checkpoint, limit time.Duration) {
	if from := c.l.cfg.PrefetchBytes; from == 0 || r.kept < from || r.held || c.l.cfg.CommonDir {
		return
	}
	for i := range c.j.Pods {
		p := job.PodIndex(i)
		for _, to := range first(c.targets(p, r.onSpare), c.j.Spec.Replicas-1) {
			c.l.emit(Prefetch{Job: c.id, Epoch: r.epoch, Pod: p, From: c.j.Pods[p].Node, To: to, UID: c.j.Spec.UID, GID: c.j.Spec.GID, Timeout: limit})
		}
	}
}

// replicate copies an image until Spec.Replicas undrained nodes hold it, or all of them when there are fewer.
// A failed copy goes to another node; when none is left the checkpoint is abandoned.
func (c *conductor) replicate(r *checkpoint, im *imageCopies) {
	if im.done || c.ckpt != r {
		return
	}
	want := min(c.j.Spec.Replicas, len(c.l.open))
	if c.l.st.Lasting(im.holders) >= want && (!r.unread || len(im.holders) > 1) {
		im.done = true
		c.imageDone(r)
		return
	}
	missing := want - c.l.st.Lasting(im.holders)
	for _, cp := range im.copying {
		if !cp.late {
			missing--
		}
	}
	for to := range c.targets(im.pod, r.onSpare) {
		if missing <= 0 {
			break
		}
		if slices.Contains(im.tried, to) {
			continue
		}
		missing--
		im.tried = append(im.tried, to)
		im.copying = append(im.copying, copying{to: to, begun: c.l.now})
		c.copyTo(r.scope, r.epoch, im.pod, im.holders[:1], to, im.written, false, func(d Done) {
			im.copying = slices.DeleteFunc(im.copying, func(cp copying) bool { return cp.to == to })
			for _, e := range d.Spoiled {
				c.damaged(e, im.pod, []job.NodeID{to})
			}
			if d.Failure == nil {
				im.holders = append(im.holders, to)
			} else {
				im.reason = fmt.Sprintf("copy to %s: %s", to, d.Failure.Text)
				r.full = r.full || d.Failure.Code == apierror.NoSpace
			}
			if d.Failure != nil && slices.Contains(d.Damaged, im.holders[0]) { // no other node would fare better
				c.failCheckpoint(r, fmt.Sprintf("the image of %s is damaged on its disk: %s", c.podText(im.pod), im.reason), true)
			}
			c.replicate(r, im)
		})
	}
	if len(im.copying) == 0 && !im.done {
		reason := cmp.Or(im.reason, "no node is left for the replica that was to check it")
		c.failCheckpoint(r, fmt.Sprintf("image of %s on %d of %d nodes: %s", c.podText(im.pod), len(im.holders), want, reason), true)
	}
}

func (c *conductor) copyTo(s *scope, epoch job.Epoch, p job.PodIndex, from []job.NodeID, to job.NodeID, w job.Written, urgent bool, done func(Done)) *call {
	limit := c.l.cfg.CopyMax + job.ReadingMax(w.Size())
	if urgent { // the same for all pods, so that their requests can travel together
		limit = c.l.cfg.RestoreMax + c.rec.reading
	}
	if slices.ContainsFunc(from, job.NodeID.Shared) {
		limit = max(limit, job.SharedMax(w.Size()))
	}
	from = slices.Clone(from)
	digests := urgent && c.j.Recovery != nil && len(c.j.Recovery.Lost) == len(c.j.Pods)
	place := scheduler.NodeRef{Node: to, Boot: c.l.st.Nodes[to].Boot}
	cl := c.l.follow(s, c.headway.ofCopy(diskWork{p, to}, epoch, limit), func(ref Ref, timeout time.Duration) Action {
		return Copy{Ref: ref, Job: c.id, Epoch: epoch, Pod: p, From: from, To: to, Written: w, UID: c.j.Spec.UID, GID: c.j.Spec.GID, Groups: c.j.Spec.Groups, Urgent: urgent, Digests: digests, Timeout: timeout}
	}, done)
	cl.gone = func() bool { return !c.l.st.IsAlive(place) }
	if !urgent { // another node can take the copy
		cl.tries = c.l.now + c.l.cfg.CopyTries
	}
	return cl
}

// publish announces a commit to every holder of the epoch and, with pods set, to every pod. When all know of
// it, older epochs are collected. Pods that were rolled back to that epoch know already.
func (c *conductor) publish(e *scheduler.Epoch, pods bool) {
	if e == nil {
		return
	}
	left, failed, release := 1, false, c.pace.meter.hold()
	count := func(d Done) {
		failed = failed || d.Failure != nil
		if left--; left == 0 && !failed {
			c.collect(e.Epoch)
		}
		if left == 0 {
			release()
		}
	}
	// A pod takes a commit only with the attempt that captured the epoch. In a
	// later incarnation no pod waits for one: all of them went back to an epoch.
	if pods && e.Incarnation == c.inc {
		left++
		ph := phase{op: podapi.OpCommit, attempt: e.Attempt, epoch: e.Epoch}
		ph.fill = func(_ job.PodIndex, q *podapi.PhaseRequest) {
			q.SetDigest, q.RaftIndex, q.Oldest = e.SetDigest, e.Index, c.j.Oldest()
		}
		c.tell(ph, func(all bool) {
			if !all {
				count(Done{Failure: &apierror.Error{Code: apierror.Refused}})
				return
			}
			count(Done{})
		})
	}
	c.sealAll(*e, func() { left++ }, count)
	count(Done{})
}

// sealAll has every living holder of an epoch write its COMMITTED record; each
// is called before every request, done after its answer.
func (c *conductor) sealAll(e scheduler.Epoch, each func(), done func(Done)) {
	held := heldBy(e)
	for _, n := range c.l.st.AliveNodes() {
		if pods := held[n.ID]; len(pods) > 0 {
			each()
			c.seal(n.ID, e, pods, done)
		}
	}
}

// heldBy returns the images of an epoch that each node holds.
func heldBy(e scheduler.Epoch) map[job.NodeID][]job.PodIndex {
	held := map[job.NodeID][]job.PodIndex{}
	for _, im := range e.Images {
		for _, n := range im.Holders {
			held[n] = append(held[n], im.Pod)
		}
	}
	return held
}

func (c *conductor) seal(node job.NodeID, e scheduler.Epoch, pods []job.PodIndex, done func(Done)) {
	j := c.j
	c.l.request(c.scope, c.l.cfg.SealMax, c.l.cfg.SealMax, func(ref Ref, timeout time.Duration) Action {
		return Seal{Ref: ref, Node: node, Job: j, Epoch: e, Pods: pods, Timeout: timeout}
	}, done)
}

// oldest returns the oldest epoch that the log may return to once it has e.
func (c *conductor) oldest(e job.Epoch) job.Epoch {
	if len(c.j.Epochs) > 0 {
		return c.j.Epochs[0].Epoch // ascending
	}
	if c.j.StartsAgain() {
		return 0
	}
	return e
}

// calmAfter is how long a job must have run on from an epoch to show that it was not failing by then.
const calmAfter = 3 * time.Second

// collect drops the epochs that are not needed once every holder has sealed e. The one before e stays: a recovery
// returns to it when all copies of an image of e are damaged. If a launcher may hide a failure, so does the newest one
// from which the job has run on calmly.
func (c *conductor) collect(e job.Epoch) {
	before := c.oldest(e)
	for _, o := range c.j.Epochs {
		if o.Epoch < e && (!c.j.HidesFailures() || c.l.now-max(c.freezeAt[o.Epoch], c.releasedAt) >= calmAfter) {
			before = o.Epoch // ascending
		}
	}
	c.collectBefore(before)
}

// collectBefore takes the epochs before e out of the log, and then their files
// from the nodes.
func (c *conductor) collectBefore(e job.Epoch) {
	but := job.Epoch(0)
	old := slices.DeleteFunc(slices.Clone(c.j.Epochs), func(o scheduler.Epoch) bool {
		kept := c.j.Kept(o.Epoch, c.l.term)
		if kept {
			but = o.Epoch
		}
		return o.Epoch >= e || kept
	})
	if len(old) == 0 {
		return
	}
	release := c.pace.meter.hold()
	c.l.propose(c.scope, scheduler.Command{Collect: &scheduler.Collect{Job: c.id, Before: e, But: but}}, func(d Done) {
		defer release()
		if d.Failure != nil {
			return
		}
		for _, o := range old {
			held := heldBy(o)
			for _, p := range c.j.Pods { // these may have files that the log does not count on
				held[p.Node] = append(held[p.Node], p.Index)
			}
			for _, n := range c.l.st.AliveNodes() {
				if len(held[n.ID]) > 0 {
					c.pace.drop(Drop{Node: n.ID, Job: c.id, Epoch: o.Epoch})
				}
			}
		}
	})
}

// heal replaces lost replicas of the newest epoch, one per image at a time.
func (c *conductor) heal() {
	e := c.j.Newest()
	if e == nil || c.ckpt != nil {
		return
	}
	want := min(c.j.Spec.Replicas, len(c.l.open))
	var onSpare map[job.PodIndex]bool
	for _, im := range e.Images {
		if len(im.Holders) == 0 || c.l.st.Lasting(im.Holders) >= want {
			continue
		}
		if onSpare == nil {
			onSpare = spareTakes(c.j.Pods, sizesOf(e))
		}
		for to := range c.targets(im.Pod, onSpare) {
			ref := scheduler.NodeRef{Node: to, Boot: c.l.st.Nodes[to].Boot}
			key := healKey{epoch: e.Epoch, pod: im.Pod, node: ref}
			tried, known := c.healing[key]
			if tried { // on its way
				break
			}
			if known || slices.Contains(im.Holders, to) {
				continue
			}
			c.healing[key] = true
			c.healTo(*e, im, key)
			break
		}
	}
}

// sizesOf returns the size of each image of an epoch.
func sizesOf(e *scheduler.Epoch) map[job.PodIndex]int64 {
	sizes := map[job.PodIndex]int64{}
	for _, im := range e.Images {
		sizes[im.Pod] = im.Bytes
	}
	return sizes
}

func (c *conductor) healTo(e scheduler.Epoch, im scheduler.PodImage, key healKey) {
	to := key.node
	c.copyTo(c.scope, e.Epoch, im.Pod, im.Holders, to.Node, im.Written, false, func(d Done) {
		c.healing[key] = false
		c.damaged(e.Epoch, im.Pod, d.Damaged)
		if d.Failure != nil {
			c.heal()
			c.moveOn()
			return
		}
		c.seal(to.Node, e, []job.PodIndex{im.Pod}, func(Done) {})
		c.replicated(e.Epoch, im.Pod, to)
	})
}

// heals reports whether a lost replica is being replaced.
func (c *conductor) heals() bool {
	for _, busy := range c.healing {
		if busy {
			return true
		}
	}
	return c.noting > 0
}

// damaged tells the log which nodes have lost their copy of an image.
func (c *conductor) damaged(e job.Epoch, p job.PodIndex, nodes []job.NodeID) {
	if len(nodes) == 0 {
		return
	}
	cmd := scheduler.Damaged{Job: c.id, Epoch: e, Pod: p, Nodes: nodes}
	c.l.propose(&scope{}, scheduler.Command{Damaged: &cmd}, func(Done) {})
}

// replicated tells the log of a new holder.
func (c *conductor) replicated(e job.Epoch, p job.PodIndex, n scheduler.NodeRef) {
	cmd := scheduler.Replicated{Job: c.id, Epoch: e, Pod: p, Node: n}
	c.noting++
	c.l.propose(c.scope, scheduler.Command{Replicated: &cmd}, func(Done) {
		c.noting--
		c.moveOn()
	})
}
