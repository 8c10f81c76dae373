package pause

import (
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/pause/internal/tree"
)

// captureEpoll records the registrations of an epoll set. A registration outlives the descriptor that
// it was made with as long as any process has the file open.
func (t *fileTable) captureEpoll(d *description, obs *tree.Obstacles) error {
	o := d.holders[0]
	files, err := t.registered(o)
	if err != nil {
		return err
	}
	d.Epoll = make([]image.EpollItem, 0, len(files))
	for i, e := range o.info.Epoll {
		if files[i] == nil {
			obs.Add(o.p, "descriptor %d (%s): registration of descriptor %d, which is closed, and no captured process has its file", o.num, o.link, e.FD)
			continue
		}
		d.Epoll = append(d.Epoll, image.EpollItem{FD: e.FD, Events: e.Events, Data: e.Data, Desc: files[i].desc})
	}
	return nil
}

// registered finds the files that the epoll set o watches, in the order of its entries, under the
// entry's descriptor number or any other. An element is nil if no process of the table has the file.
func (t *fileTable) registered(o *openFile) ([]*openFile, error) {
	out := make([]*openFile, len(o.info.Epoll))
	seen := map[int]int{}
	for i, e := range o.info.Epoll {
		nth := seen[e.FD]
		seen[e.FD]++
		is := func(x *openFile) (bool, error) {
			order, err := t.sys.KcmpEpoll(x.p.PID, x.num, o.p.PID, o.num, e.FD, nth)
			return order == 0 && err == nil, err
		}
		if x := t.find(o.p.PID, e.FD); x != nil {
			if same, err := is(x); err != nil {
				return nil, err
			} else if same {
				out[i] = x
				continue
			}
		}
		for _, d := range t.descs {
			x := d.holders[0]
			if x.stat.Ino != e.Ino {
				continue
			}
			if same, err := is(x); err != nil {
				return nil, err
			} else if same {
				out[i] = x
				break
			}
		}
	}
	return out, nil
}

// removable reports whether every entry of the epoll set o belongs to a descriptor that its process
// has: other entries cannot be removed.
func (t *fileTable) removable(o *openFile) bool {
	files, err := t.registered(o)
	for i, e := range o.info.Epoll {
		if err != nil || files[i] == nil || files[i].p != o.p || files[i].num != e.FD {
			return false // it is made anew, which reports the error
		}
	}
	return true
}
