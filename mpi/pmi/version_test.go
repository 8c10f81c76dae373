package pmi

import (
	"testing"

	"github.com/lampause/lampause/test/formattest"
)

func TestStateVersion(t *testing.T) {
	_, err := decodeBlob([]byte(`{"state":1,"more":2,"version":99}`))
	formattest.Names(t, err, "pmi: state")
}
