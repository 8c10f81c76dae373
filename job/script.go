package job

// Script describes a launcher that is a batch script. Every exit status of a script is its own: 137 does not
// report a killed rank.
type Script struct {
	Input      string `json:"input,omitempty"`       // file that it reads in place of the job's standard input
	JoinOutput bool   `json:"join_output,omitempty"` // its standard error is its standard output, which keeps their order
}
