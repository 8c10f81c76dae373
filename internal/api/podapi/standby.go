package podapi

import (
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// A pod built with PodSpec.Standby has no link, no lease and no ranks. It holds the processes and the large
// anonymous memory of a pod that runs elsewhere, until a POST to PathLink with a Book makes it the pod of a
// recovery. Its lamd brings it forward from images, or carries outlines and pages (package anonmem) from that pod:
//
//	standby  GET  /v1/standby   Standby
//	standby  POST /v1/standby   Follow: take the memory of an image; answer: Standby
//	running  POST /v1/outline   Survey; answer: an outline
//	standby  POST /v1/advance   that outline; answer: Wanted
//	running  POST /v1/pages     Wanted.Pages; after the answer's header, the connection carries the pages
//	running  GET  /v1/image/EPOCH/FILE   a file of an image whose Written.Dir is DirInMemory
//	standby  POST /v1/store     after the answer's header, the connection takes them, and answers Stored
const (
	PathStandby = "/v1/standby"
	PathOutline = "/v1/outline"
	PathAdvance = "/v1/advance"
	PathPages   = "/v1/pages"
	PathStore   = "/v1/store"
	PathImage   = "/v1/image"
)

// DirInMemory is the Written.Dir of a move's image that only the supervisor has.
const DirInMemory = "memory"

// BareAnswer is the answer after which a connection carries pages.
const BareAnswer = "HTTP/1.1 200 OK\r\n\r\n"

// Standby is what a pod on standby holds.
type Standby struct {
	Version string `json:"version"`          // of its memory; "" for none
	Bytes   int64  `json:"bytes"`            // that it has
	Lacks   int64  `json:"lacks"`            // of that version
	Digest  string `json:"digest,omitempty"` // of the image from which it has read and checked all of that memory
}

// Follow names an image on the node of a standby.
type Follow struct {
	Epoch  job.Epoch `json:"epoch"`
	Digest string    `json:"digest"`
}

// Survey asks a pod how its memory differs from a Standby.Version.
type Survey struct {
	Header
	Base  string    `json:"base"`
	Epoch job.Epoch `json:"epoch,omitempty"` // the live epoch at which the ranks stand; 0 while they run
}

// Wanted is what a standby lacks of an outline.
type Wanted struct {
	Bytes int64  `json:"bytes"`
	Pages []byte `json:"pages"` // opaque
}

// Stored ends a transfer of pages.
type Stored struct {
	Standby
	Failure *apierror.Error `json:"failure,omitempty"`
}
