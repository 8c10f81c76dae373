package control

// Preflight says what would prevent a checkpoint of a job now.
type Preflight struct {
	Obstacles []string `json:"obstacles"` // one line each, for people; nil when there are none
}
