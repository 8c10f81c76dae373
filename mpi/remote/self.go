package remote

import "os"

// Self returns the name and the address of this host, if it is a host of a job.
func Self() (Host, bool) {
	known, _ := hosts()     // none outside of a job
	own, _ := os.Hostname() // matches none if it fails
	for ip, name := range known {
		if name == own {
			return Host{Name: name, IP: ip}, true
		}
	}
	return Host{}, false
}
