package image

// Queue is a POSIX message queue of a pod's IPC namespace: mq_overview(7).
type Queue struct {
	Name        string         `json:"name"`              // without the slash in front
	Deleted     bool           `json:"deleted,omitempty"` // it has lost that name, and is still open
	Mode        uint32         `json:"mode"`              // permissions
	UID         uint32         `json:"uid"`
	GID         uint32         `json:"gid"`
	MaxMessages int64          `json:"max_messages"`
	MaxBytes    int64          `json:"max_bytes"`          // of one message
	Messages    []QueueMessage `json:"messages,omitempty"` // in the order in which they are received
}

// QueueMessage is one message of a POSIX queue.
type QueueMessage struct {
	Priority uint32 `json:"priority"`
	Text     []byte `json:"text"`
}
