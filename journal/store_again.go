package journal

import "golang.org/x/sys/unix"

// takeOver transfers the records of a file, in all epochs, to the file that has replaced it.
func (v *diskVolume) takeOver(id, now fileID) error {
	all, err := v.epochs()
	for _, n := range all {
		var e *diskEpoch
		if e, err = v.open(n); err == nil {
			err = e.passRecords(id, now)
			e.close()
		}
		if err != nil {
			break
		}
	}
	return err
}

// passRecords is takeOver for one journal.
func (e *diskEpoch) passRecords(id, now fileID) error {
	kinds := []string{accesses, holdings} // a file may have these alone
	if e.has(record(inodes, id)) || e.has(record(made, id)) {
		if err := e.note(record(again, id), string(now)); err != nil {
			return err
		}
		kinds = append(kinds, names, tops, xattrs, contents, blocks, made, chmods, inodes)
	}
	for _, kind := range kinds {
		if err := e.table.Rename(record(kind, id), record(kind, now)); err != nil {
			return err
		}
	}
	return nil
}

// canBeMade reports whether a removed file need not be kept itself: lock files are empty.
func (e *diskEpoch) canBeMade(f file) bool {
	if !f.is(unix.S_IFREG) || f.st.Size > 0 {
		return false
	}
	a, err := e.attributes(f.id)
	return err == nil && a.size == 0
}
