package image

// AIORing is the state of a context of io_setup(2) that has no request in flight. The address of
// its mapping is the context's id, and the length gives the number of slots.
type AIORing struct {
	Head   uint32 `json:"head"`             // slot of the first event
	Events []byte `json:"events,omitempty"` // struct io_event of each completion that was not fetched yet
}
