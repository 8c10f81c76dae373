package record

import (
	"testing"

	"github.com/lampause/lampause/internal/files/quota"
)

func TestCachesNames(t *testing.T) {
	for m, want := range map[quota.Mount]bool{
		{Kind: "nfs4", Options: "rw,vers=4.2"}:                  true,
		{Kind: "nfs", Options: "rw,lookupcache=pos"}:            true,
		{Kind: "nfs4", Options: "rw,lookupcache=none,vers=4.2"}: false,
		{Kind: "lustre"}: false,
	} {
		if cachesNames(m) != want {
			t.Errorf("%+v: want %t", m, want)
		}
	}
}
