package fileid

import "slices"

// Rewrite says that the playback of one epoch's journal has recreated or changed a file. Was is from the journal's record.
type Rewrite struct {
	Change
	// The file handles that go with Was and Now. Unlike inode numbers they are never reused.
	WasHandle string `json:"was_handle"`
	NowHandle string `json:"now_handle"`
}

// MergeRewrites turns all rewrites since an epoch, in order, into Restore.Played.
//
// A record may describe the result of an earlier playback, so the rewrites of a file are followed back to the first.
// Rewrites also name files that the job created after the epoch, perhaps with the number of one that it had removed.
// The file of the epoch is then the older one.
func MergeRewrites(log []Rewrite) []Change {
	type history struct {
		Change
		last     int             // index into log
		standFor map[int64]int64 // ctimes after playbacks, and before them
	}
	var all []*history
	byHandle := map[string]*history{}
	for i, r := range log {
		h := byHandle[r.WasHandle]
		if h == nil {
			h = &history{Change: r.Change, standFor: map[int64]int64{}}
			all = append(all, h)
		}
		if earlier, ok := h.standFor[r.Was.Ctime]; ok {
			r.Was.Ctime = earlier
		}
		r.Was.ID = h.Was.ID
		h.Change, h.last, h.standFor[r.Now.Ctime] = r.Change, i, r.Was.Ctime
		byHandle[r.WasHandle], byHandle[r.NowHandle] = h, h
	}
	slices.SortFunc(all, func(a, b *history) int { return a.last - b.last })
	oldest := map[ID]*history{}
	for _, h := range all {
		if other := oldest[h.Was.ID]; other == nil || h.Was.Ctime <= other.Was.Ctime {
			oldest[h.Was.ID] = h
		}
	}
	var changes []Change
	for _, h := range all {
		if oldest[h.Was.ID] == h {
			changes = append(changes, h.Change)
		}
	}
	return changes
}
