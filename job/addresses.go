package job

import "net/netip"

// NodeAddresses say how a node is reached. Its daemon records them when it starts.
type NodeAddresses struct {
	Interfaces []Interface `json:"interfaces,omitempty"` // that are up, without loopback and link-local addresses
	Services   []uint16    `json:"services,omitempty"`   // ports at which programs other than pods listen
}

// Interface is one address of a network interface.
type Interface struct {
	Name   string       `json:"name"`
	Prefix netip.Prefix `json:"prefix"` // the address, with the length of its netmask
}
