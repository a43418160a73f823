package broker

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/store"
)

// ErrUnprotected fails a start that would leave a secured node or cluster unprotected because a
// setting is missing. The wrapping error names the settings that restore the protection and the
// settings that turn it off explicitly.
var ErrUnprotected = errors.New("see docs/operate/security.md")

// protectionPrefix begins the names of empty files in the data directory, one for each protection
// that the node last ran with. The metadata cannot replace these files, because many open clusters
// have users.
const protectionPrefix = "protected."

// protection is a part of the configuration that must not get lost by omission.
type protection struct {
	name    string
	on      bool   // the protection is on in this configuration
	omitted bool   // the protection is off, and no setting says so explicitly
	missing string // for the error if omitted: what is missing, and how to fix it
}

func (b *Broker) protections() []protection {
	c := b.cfg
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

func (b *Broker) protectionFile(p protection) string {
	return path.Join(b.cfg.DataDir, protectionPrefix+p.name)
}

// checkProtection returns an error if the configuration omits a protection that the node had, or if
// a new node would offer a way around its authentication. It runs before any port is open.
func (b *Broker) checkProtection() error {
	var errs []error
	for _, p := range b.protections() {
		if !p.omitted {
			continue
		}
		// Any other error concerns the data directory, and the store reports it.
		if _, err := b.deps.FS.Stat(b.protectionFile(p)); err == nil {
			errs = append(errs, fmt.Errorf("the node of %s last ran with %s; %w", b.cfg.DataDir, p.missing, ErrUnprotected))
		}
	}
	if len(errs) > 0 || !b.cfg.OmitsClusterTLS() || !b.restrictsClients() || loopback(b.cfg.ClusterAddr()) {
		return errors.Join(errs...)
	}
	// Only a new node is refused. An existing member must start, or its cluster could not be
	// upgraded and restarted; see warnClusterPort.
	if _, err := b.deps.FS.Stat(path.Join(b.cfg.DataDir, store.IdentityName)); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("clients need authentication or rights, but %s; %w", b.openClusterPort(), ErrUnprotected)
	}
	return nil
}

// restrictsClients reports whether the configuration has authentication or access control.
func (b *Broker) restrictsClients() bool {
	return b.cfg.Access.Control || b.cfg.Access.FirstUser != "" || b.cfg.AuthenticatingListeners() > 0
}

func (b *Broker) openClusterPort() string {
	return "everyone who reaches the cluster port " + b.cfg.ClusterAddr() + " can join as a node, read all data and set passwords: " +
		"set cluster.tls=required with the certificates of `chronik cert cluster`, or cluster.tls=off if the network admits only the nodes"
}

// recordProtection makes the files in the data directory match the configuration. A node on a full
// disk starts without the files.
func (b *Broker) recordProtection() {
	for _, p := range b.protections() {
		name := b.protectionFile(p)
		_, err := b.deps.FS.Stat(name)
		switch exists := err == nil; {
		case p.on && !exists:
			err = vfs.ReplaceFile(b.deps.FS, name, nil)
		case !p.on && exists:
			err = b.deps.FS.Remove(name)
		default:
			continue
		}
		if err != nil {
			b.log.Warn("cannot record the protection of the node for its next start", "file", name, "error", err)
		}
	}
}

// checkRules returns an error if the metadata show that the cluster has access control, and this
// node's configuration does not mention access control. The check covers nodes that join, and
// directories of releases that did not record their protection.
func (b *Broker) checkRules() error {
	rules := b.controller.Image().ACLs()
	var has string
	switch {
	case !b.cfg.OmitsACL():
		return nil
	case rules.Len() > 0:
		has = "access rules"
	case len(rules.SuperUsers()) > 0 && !b.restrictsClients() && len(b.cfg.OpenByOmission()) > 0:
		has = "super users"
	default:
		return nil
	}
	return fmt.Errorf("the cluster has %s, which this node would ignore: set acl=true, or acl=false to give every client full access; %w", has, ErrUnprotected)
}

// warnClusterPort logs that the cluster port is a way around the users and rules of the cluster.
// The node calls warnClusterPort once the metadata are loaded.
func (b *Broker) warnClusterPort() {
	img := b.controller.Image()
	restricted := b.restrictsClients() || img.ScramCredentialCount() > 0 || img.ACLs().Len() > 0
	if restricted && b.cfg.OmitsClusterTLS() && !loopback(b.cfg.ClusterAddr()) {
		b.log.Error("the cluster has users or access control, but " + b.openClusterPort() + " (docs/operate/security.md)")
	}
}
