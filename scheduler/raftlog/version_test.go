package raftlog

import (
	"encoding/binary"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/lampause/lampause/test/formattest"
)

func TestRecordVersion(t *testing.T) {
	path := filepath.Join(t.TempDir(), "raft.db")
	s, err := Open(path)
	formattest.Must(t, err)
	newer := []byte{0, 0, 0, 0, 99}
	binary.LittleEndian.PutUint32(newer, checksum(newer[4:]))
	formattest.Must(t,
		s.StoreLogs([]*raft.Log{{Index: 1}, {Index: 3}}),
		s.db.Update(func(tx *bbolt.Tx) error { return tx.Bucket(logBucket()).Put(key(2), newer) }),
		s.Close())
	formattest.Refused(t, path, func() error { _, err := Open(path); return err })
}
