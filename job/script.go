package job

import (
	"encoding/json"
	"net/netip"
)

// Script describes a launcher that is a batch script. Every exit status of a script is its own: 137 does not
// report a killed rank.
type Script struct {
	Input      string `json:"input,omitempty"`       // file that it reads in place of the job's standard input
	JoinOutput bool   `json:"join_output,omitempty"` // its standard error is its standard output, which keeps their order
	// Outputs are the files that get its standard output and error; "" for what is no file. They are up to date whenever it
	// opens them. Releases up to 0.5 have stored base names.
	Outputs []string `json:"outputs,omitempty"`
	// Covers are pairs of paths: every pod shows the first file in the place of the second.
	Covers []string `json:"covers,omitempty"`
	// Masked are directories of checkpoints, which look empty in every pod.
	Masked []string `json:"masked,omitempty"`
	// Servers run on the nodes after which pods are named. Each such pod forwards their ports to them.
	Servers map[string][]netip.AddrPort `json:"servers,omitempty"`
}

// MarshalJSON implements json.Marshaler.
func (s Script) MarshalJSON() ([]byte, error) {
	type plain Script
	s.Input, s.Outputs, s.Covers, s.Masked = toText(s.Input), toTexts(s.Outputs), toTexts(s.Covers), toTexts(s.Masked)
	return json.Marshal(plain(s))
}

// UnmarshalJSON implements json.Unmarshaler.
func (s *Script) UnmarshalJSON(b []byte) error {
	type plain Script
	if err := json.Unmarshal(b, (*plain)(s)); err != nil {
		return err
	}
	return decode(new(string), &s.Input, s.Outputs, s.Covers, s.Masked)
}
