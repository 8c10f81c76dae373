// Package trust says who belongs to a cluster whose daemons can be reached from
// other machines: every connection between them is TLS with a certificate on both
// sides, issued by an authority that exists for this cluster alone.
//
//	authority, err := trust.Found()                  // whoever boots the cluster
//	identity, err := authority.Admit("n1", addr)     // goes to the node, secretly
//	...
//	ln = identity.Listen(ln)                         // the node's daemon
//	conn, err = identity.Dial(ctx, d, address, "n2") // n2 proves that it is n2
//	who := trust.Caller(request.TLS)                 // a server
//
// A certificate names the cluster, node and address of its owner. It is valid at any time: a job
// that runs for weeks must not end because a certificate expires, nor a node be locked out because
// its clock is wrong. It becomes useless when the cluster ends, whose daemons are the only ones
// that trust its authority.
//
// A nil *Identity stands for a network that belongs to the cluster alone, as that of a
// local cluster: its connections are plain TCP.
package trust

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/netip"
	"net/url"
	"os"
	"time"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/job"
)

// Authority admits nodes to a cluster. Anyone who has it can add members: it stays with
// the user who booted the cluster.
type Authority struct {
	Cluster string `json:"cluster"` // its name, unique in the world
	Cert    []byte `json:"cert"`    // DER
	Key     []byte `json:"key"`     // PKCS #8
	Gossip  []byte `json:"gossip"`  // key that all members share
}

// Identity is what a node authenticates with. It is secret.
type Identity struct {
	Cluster   string     `json:"cluster"`
	Node      job.NodeID `json:"node"`
	Addr      netip.Addr `json:"addr"`
	Authority []byte     `json:"authority"` // its certificate, DER
	Cert      []byte     `json:"cert"`      // DER
	Key       []byte     `json:"key"`       // PKCS #8
	Gossip    []byte     `json:"gossip"`
}

// AuthorityFormat is the version of the file that holds an Authority and the hosts of its cluster.
const AuthorityFormat statefile.Format = 1

// identityFormat is the version of the file that holds an Identity.
const identityFormat statefile.Format = 1

// scheme begins the name in a certificate: lam://CLUSTER/NODE.
const scheme = "lam"

// gossipKeySize asks memberlist for AES-256.
const gossipKeySize = 32

// forever is the end of certificates that have none (RFC 5280, 4.1.2.5). They begin in
// the year 1, the zero time.
func forever() time.Time { return time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC) }

// Found makes the authority of a new cluster.
func Found() (*Authority, error) {
	id := make([]byte, 8)
	gossip := make([]byte, gossipKeySize)
	_, _ = rand.Read(id) // never fails
	_, _ = rand.Read(gossip)
	a := &Authority{Cluster: hex.EncodeToString(id), Gossip: gossip}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotAfter: forever(),
		URIs: []*url.URL{nameOf(a.Cluster, "")},
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("trust: make a key: %w", err)
	}
	if a.Cert, err = x509.CreateCertificate(rand.Reader, template, template, key.Public(), key); err != nil {
		return nil, fmt.Errorf("trust: found a cluster: %w", err)
	}
	if a.Key, err = x509.MarshalPKCS8PrivateKey(key); err != nil {
		return nil, fmt.Errorf("trust: found a cluster: %w", err)
	}
	return a, nil
}

// Admit makes the identity of a node at an address.
func (a *Authority) Admit(node job.NodeID, addr netip.Addr) (*Identity, error) {
	if !job.ValidNode(node) || !addr.IsValid() {
		return nil, fmt.Errorf("trust: admit %q at %v: not a node", node, addr)
	}
	issuer, err := x509.ParseCertificate(a.Cert)
	if err != nil {
		return nil, fmt.Errorf("trust: authority: %w", err)
	}
	signer, err := x509.ParsePKCS8PrivateKey(a.Key)
	if err != nil {
		return nil, fmt.Errorf("trust: key of the authority: %w", err)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("trust: make a key: %w", err)
	}
	id := &Identity{Cluster: a.Cluster, Node: node, Addr: addr.Unmap(), Authority: a.Cert, Gossip: a.Gossip}
	template := &x509.Certificate{ // a missing serial number is chosen at random
		NotAfter: forever(), KeyUsage: x509.KeyUsageDigitalSignature,
		URIs: []*url.URL{nameOf(a.Cluster, node)}, IPAddresses: []net.IP{id.Addr.AsSlice()},
	}
	if id.Cert, err = x509.CreateCertificate(rand.Reader, template, issuer, key.Public(), signer); err != nil {
		return nil, fmt.Errorf("trust: admit %s: %w", node, err)
	}
	if id.Key, err = x509.MarshalPKCS8PrivateKey(key); err != nil {
		return nil, fmt.Errorf("trust: admit %s: %w", node, err)
	}
	return id, nil
}

// nameOf is the name in the certificate of a node, or of the authority itself.
func nameOf(cluster string, node job.NodeID) *url.URL {
	return &url.URL{Scheme: scheme, Host: cluster, Path: "/" + string(node)}
}

// Save writes the identity where only the caller can read it.
func (i *Identity) Save(path string) error { return identityFormat.Save(path, i) }

// Load reads an identity that Save wrote.
//
// Expected errors: statefile.ErrNewer; those of the file system; one that says that others can read it.
func Load(path string) (*Identity, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("identity: %w", err)
	}
	defer func() { _ = f.Close() }()
	fi, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("identity: %w", err)
	}
	if fi.Mode().Perm()&0o077 != 0 {
		return nil, fmt.Errorf("identity %s: others can read it, so it proves nothing; boot the cluster anew", path)
	}
	text, err := io.ReadAll(f)
	if err != nil {
		return nil, fmt.Errorf("identity: %w", err)
	}
	i := &Identity{}
	if err := identityFormat.Unmarshal("identity "+path, text, i); err != nil {
		return nil, err
	}
	if _, err := i.config(nil); err != nil {
		return nil, fmt.Errorf("identity %s: %w", path, err)
	}
	return i, nil
}

// ErrStranger says that the other end of a connection is not who it should be.
var ErrStranger = errors.New("not of this cluster")

// config is for both directions: each side shows its certificate, and check, which may be nil, inspects the
// peer's verified certificate.
func (i *Identity) config(check func(*x509.Certificate) error) (*tls.Config, error) {
	key, err := x509.ParsePKCS8PrivateKey(i.Key)
	if err != nil {
		return nil, fmt.Errorf("key: %w", err)
	}
	authority, err := x509.ParseCertificate(i.Authority)
	if err != nil {
		return nil, fmt.Errorf("certificate of the authority: %w", err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(authority)
	return &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{{Certificate: [][]byte{i.Cert}, PrivateKey: key}},
		ClientAuth:   tls.RequireAnyClientCert,
		// The standard library would check host names and the time.
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection does it
		VerifyConnection: func(s tls.ConnectionState) error {
			if len(s.PeerCertificates) == 0 {
				return fmt.Errorf("no certificate: %w", ErrStranger)
			}
			cert := s.PeerCertificates[0]
			any := []x509.ExtKeyUsage{x509.ExtKeyUsageAny}
			if _, err := cert.Verify(x509.VerifyOptions{Roots: roots, KeyUsages: any}); err != nil {
				return fmt.Errorf("%w: %w", ErrStranger, err)
			}
			if nodeOf(cert) == "" {
				return fmt.Errorf("certificate without a node: %w", ErrStranger)
			}
			if check == nil {
				return nil
			}
			return check(cert)
		},
	}, nil
}

// nodeOf returns the node that a verified certificate belongs to.
func nodeOf(cert *x509.Certificate) job.NodeID {
	if len(cert.URIs) != 1 || cert.URIs[0].Scheme != scheme || len(cert.URIs[0].Path) < 2 {
		return ""
	}
	return job.NodeID(cert.URIs[0].Path[1:])
}

// Caller returns the node at the other end of a connection that Listen's listener has
// accepted; "" for one of a network that belongs to the cluster alone.
func Caller(s *tls.ConnectionState) job.NodeID {
	if s == nil || len(s.PeerCertificates) == 0 {
		return ""
	}
	return nodeOf(s.PeerCertificates[0])
}

// Bare returns the TCP connection underneath a connection of Listen or Dial. Data sent on it is not
// encrypted, but still goes to the authenticated peer. The caller must be sure that the peer has
// read everything sent before, and must never close c itself, which would send a TLS close alert.
func Bare(c net.Conn) net.Conn {
	if t, ok := c.(*tls.Conn); ok {
		return t.NetConn()
	}
	return c
}

// Listen lets only members of the cluster in. The handshake is part of the first Read
// or Write of a connection, so a silent stranger blocks no other connection.
func (i *Identity) Listen(ln net.Listener) (net.Listener, error) {
	if i == nil {
		return ln, nil
	}
	cfg, err := i.config(nil)
	if err != nil {
		return nil, fmt.Errorf("identity of %s: %w", i.Node, err)
	}
	return tls.NewListener(ln, cfg), nil
}

// Dial connects to a member of the cluster. It must be the one at that address, and
// node unless that is "".
//
// Expected errors: ErrStranger; those of d.
func (i *Identity) Dial(ctx context.Context, d *net.Dialer, address string, node job.NodeID) (net.Conn, error) {
	raw, err := d.DialContext(ctx, "tcp", address)
	if i == nil || err != nil {
		return raw, err
	}
	conn, err := i.prove(ctx, d.Timeout, raw, address, node)
	if err != nil {
		_ = raw.Close()
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: raw.RemoteAddr(), Err: err}
	}
	return conn, nil
}

// prove authenticates both ends of a new connection, within limit unless that
// is 0.
func (i *Identity) prove(ctx context.Context, limit time.Duration, raw net.Conn, address string, node job.NodeID) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	cfg, err := i.config(func(cert *x509.Certificate) error {
		if got := nodeOf(cert); node != "" && got != node {
			return fmt.Errorf("it is %s, not %s: %w", got, node, ErrStranger)
		}
		if err := cert.VerifyHostname(host); err != nil {
			return fmt.Errorf("%w: %w", ErrStranger, err)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	conn := tls.Client(raw, cfg)
	return conn, conn.HandshakeContext(ctx)
}
