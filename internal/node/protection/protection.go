package protection

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"path"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/store"
)

// ErrUnprotected fails a start that would leave a secured node or cluster unprotected because a
// setting is missing. The wrapping error names the settings that restore the protection and the
// settings that turn it off explicitly.
var ErrUnprotected = errors.New("see docs/operate/security.md")

// filePrefix begins the names of empty files in the data directory, one for each protection that
// the node last ran with. The metadata could not show this: many unprotected clusters have users
// too.
const filePrefix = "protected."

// Node is the configuration and the data directory of a node.
type Node struct {
	Config *config.Config
	FS     vfs.FS
	Logger *slog.Logger
}

// protection is a security feature that must not be turned off just by omitting its setting.
//
// Suppose that a node with SASL is restarted with the wrong configuration file. With the defaults
// it would start, and serve all its records without a login. So the node records each protection in
// its data directory, and refuses to start without it unless a setting turns it off explicitly.
type protection struct {
	name    string
	on      bool   // the protection is on in this configuration
	omitted bool   // the protection is off, and no setting says so explicitly
	missing string // for the error if omitted: what is missing, and how to fix it
}

func (n Node) protections() []protection {
	c := n.Config
	authenticating := c.AuthenticatingListeners()
	rulesProtect := c.Access.Control && !c.Access.AllowUncovered
	return []protection{
		{"acl", c.Access.Control, c.OmitsACL(),
			"access control, which the configuration now lacks: set acl=true, or acl=false to give every client full access"},
		{"listeners", authenticating == len(c.Kafka), authenticating == 0 && !rulesProtect && len(c.OpenByOmission()) > 0,
			"authentication on all listeners, and now has none on " + strings.Join(c.OpenByOmission(), ", ") +
				": use sasl+tls:// or sasl://, or else tcp:// (with TLS, ssl.client.auth=none) to admit every client"},
		{"cluster", c.ClusterTLS.Mode == config.TLSRequired, c.OmitsClusterTLS(),
			"cluster.tls=required, which the configuration now lacks: set it again, or cluster.tls=off to admit every node"},
	}
}

func (n Node) file(p protection) string {
	return path.Join(n.Config.DataDir, filePrefix+p.name)
}

// Check returns an error if the configuration omits a protection that the node had, or if
// a new node would offer a way around its authentication. It runs before any port is open.
func (n Node) Check() error {
	var errs []error
	for _, p := range n.protections() {
		if !p.omitted {
			continue
		}
		// Any other error concerns the data directory, and the store reports it.
		if _, err := n.FS.Stat(n.file(p)); err == nil {
			errs = append(errs, fmt.Errorf("the node of %s last ran with %s; %w", n.Config.DataDir, p.missing, ErrUnprotected))
		}
	}
	if len(errs) > 0 || !n.Config.OmitsClusterTLS() || !n.restrictsClients() || Loopback(n.Config.ClusterAddr()) {
		return errors.Join(errs...)
	}
	// Only a new node is refused. An existing member must start, or its cluster could not be
	// upgraded and restarted; see WarnClusterPort.
	if _, err := n.FS.Stat(path.Join(n.Config.DataDir, store.IdentityName)); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("clients need authentication or permissions, but %s; %w", n.openClusterPort(), ErrUnprotected)
	}
	return nil
}

// restrictsClients reports whether the configuration has authentication or access control.
func (n Node) restrictsClients() bool {
	return n.Config.Access.Control || n.Config.Access.FirstUser != "" || n.Config.AuthenticatingListeners() > 0
}

func (n Node) openClusterPort() string {
	return "everyone who reaches the cluster port " + n.Config.ClusterAddr() + " can join as a node, read all data and set passwords: " +
		"set cluster.tls=required with the certificates of `chronik cert cluster`, or cluster.tls=off if the network admits only the nodes"
}

// Record makes the files in the data directory match the configuration. A node on a full
// disk starts without the files.
func (n Node) Record() {
	for _, p := range n.protections() {
		name := n.file(p)
		_, err := n.FS.Stat(name)
		switch exists := err == nil; {
		case p.on && !exists:
			err = vfs.ReplaceFile(n.FS, name, nil)
		case !p.on && exists:
			err = n.FS.Remove(name)
		default:
			continue
		}
		if err != nil {
			n.Logger.Warn("cannot record the protection of the node for its next start", "file", name, "error", err)
		}
	}
}

// CheckACLs returns an error if the metadata show that the cluster uses access control, but this
// node's configuration does not mention it. That covers new nodes that join, and data directories
// from releases that did not record their protections.
func (n Node) CheckACLs(img *metadata.Image) error {
	rules := img.ACLs()
	var has string
	switch {
	case !n.Config.OmitsACL():
		return nil
	case rules.Len() > 0:
		has = "access rules"
	case len(rules.SuperUsers()) > 0 && !n.restrictsClients() && len(n.Config.OpenByOmission()) > 0:
		has = "super users"
	default:
		return nil
	}
	return fmt.Errorf("the cluster has %s, which this node would ignore: set acl=true, or acl=false to give every client full access; %w", has, ErrUnprotected)
}

// Loopback reports whether only processes on this machine reach the address.
func Loopback(addr string) bool {
	host, _, err := config.SplitHostPort(addr)
	if err != nil {
		return false
	}
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}
