package certs

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Verify returns an error if the remote side's certificate, the first of the chain, does not come
// from an authority of l, is not for this usage, or is not valid at this time. The error names the
// certificate.
func (l *Loaded) Verify(chain []*x509.Certificate, usage x509.ExtKeyUsage, at time.Time) error {
	if len(chain) == 0 {
		return errors.New("no certificate")
	}
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{
		Roots: l.Authorities, Intermediates: intermediates, CurrentTime: at, KeyUsages: []x509.ExtKeyUsage{usage},
	})
	if err != nil {
		return fmt.Errorf("%s: %w", Describe(chain[0]), err)
	}
	return nil
}

// LastValid returns now, or the certificate's expiry time if that is earlier. Pass the result to
// Verify to ignore the certificate's expiry.
func LastValid(c *x509.Certificate, now time.Time) time.Time {
	if now.After(c.NotAfter) {
		return c.NotAfter
	}
	return now
}

// Describe returns the subject, the names and the issuer of a certificate, for log lines and
// errors.
func Describe(c *x509.Certificate) string {
	const most = 5
	names := Names(c)
	if len(names) > most {
		names = append(names[:most:most], "…")
	}
	text := fmt.Sprintf("certificate %q", c.Subject)
	if len(names) > 0 {
		text += " for " + strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s, issued by %q", text, c.Issuer)
}

// Names returns the subject alternative names of a certificate: DNS names, IP addresses and URIs.
func Names(c *x509.Certificate) []string {
	names := append([]string(nil), c.DNSNames...)
	for _, ip := range c.IPAddresses {
		names = append(names, ip.String())
	}
	for _, uri := range c.URIs {
		names = append(names, uri.String())
	}
	return names
}

// NodeName is the pattern of the name that each node has in its certificate: a DNS name or a URI,
// with {id} for the node's ID. Clusters that trust the same authority must use different patterns.
type NodeName string

// DefaultNodeName is the name unless another one is configured.
const DefaultNodeName NodeName = "node-{id}.chronik.internal"

const idMark = "{id}"

// Check returns an error if n is not a DNS name or a URI with exactly one {id}.
func (n NodeName) Check() error {
	_, after, ok := strings.Cut(string(n), idMark)
	switch {
	case !ok || strings.Contains(after, idMark):
		return fmt.Errorf("%q does not contain %s once: want a DNS name or a URI such as node-{id}.example.com", string(n), idMark)
	case n.isURI():
		_, err := url.Parse(n.Of(1))
		return err
	case !isDNSName(n.Of(1)):
		return fmt.Errorf("%q is neither a DNS name nor a URI", string(n))
	}
	return nil
}

func (n NodeName) isURI() bool { return strings.Contains(string(n), ":") }

// Of returns the name of a node.
func (n NodeName) Of(id int32) string {
	return strings.Replace(string(n), idMark, strconv.Itoa(int(id)), 1)
}

// Nodes returns the IDs of the nodes that the certificate names. A wildcard names no node.
func (n NodeName) Nodes(c *x509.Certificate) (ids []int32) {
	names := c.DNSNames
	if n.isURI() {
		names = nil
		for _, uri := range c.URIs {
			names = append(names, uri.String())
		}
	}
	before, after, _ := strings.Cut(string(n), idMark)
	for _, name := range names {
		if len(name) <= len(before)+len(after) {
			continue
		}
		id, err := strconv.ParseInt(name[len(before):len(name)-len(after)], 10, 32)
		if err != nil || id < 0 {
			continue
		}
		want := n.Of(int32(id))
		if name == want || !n.isURI() && strings.EqualFold(name, want) {
			ids = append(ids, int32(id))
		}
	}
	return ids
}

// Named returns an error if the certificate does not name this node.
func (n NodeName) Named(c *x509.Certificate, id int32) error {
	if slices.Contains(n.Nodes(c), id) {
		return nil
	}
	return fmt.Errorf("%s does not have the name of node %d, %s", Describe(c), id, n.Of(id))
}

// CheckNode returns a function for Options.Check that validates the certificate which a node
// presents to other nodes. The certificate must name the node, and must be valid under the node's
// own authorities for both servers and clients.
func (n NodeName) CheckNode(id int32) func(*Loaded, time.Time) error {
	return func(l *Loaded, now time.Time) error {
		if l.Authorities == nil {
			return errors.New("no CA certificates to verify other nodes: set cluster.tls.ca")
		}
		// Ignore the expiry here: it is reported separately, and must not prevent the use of new
		// authorities.
		now = LastValid(l.chain[0], now)
		for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
			if err := l.Verify(l.chain, usage, now); err != nil {
				return fmt.Errorf("other nodes would refuse this node's certificate: %w; it must be valid for servers and clients, and "+
					"issued by one of the authorities", err)
			}
		}
		return n.Named(l.chain[0], id)
	}
}
