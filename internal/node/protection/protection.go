package protection

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path"
	"slices"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
	"chronik/internal/storage/store"
)

// ErrUnprotected fails a start that would leave a secured node or cluster unprotected because a
// setting is missing. The wrapping error names the settings that restore the protection and the
// settings that turn it off explicitly.
var ErrUnprotected = errors.New("see docs/operate/security.md")

// filePrefix begins the names of empty files in the data directory, one for each protection that
// the node last ran with. The metadata cannot tell whether a protection was on, because unprotected
// clusters may have users too.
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
	on      bool   // the node's configuration enables this protection
	omitted bool   // the protection is off, and no setting says so explicitly
	missing string // the error text if omitted is set: what is missing, and how to fix it
}

func (n Node) protections() []protection {
	c := n.Config
	authenticating := c.AuthenticatingListeners()
	rulesProtect := c.Access.Control && !c.Access.AllowUncovered
	withRoles, omitsRoles := c.RolesClaimUse()
	_, omitsSignOnRoles := c.SignOnRolesUse()
	return []protection{
		{"acl", c.Access.Control, c.OmitsACL(),
			"access control, which the configuration now lacks: set acl=true, or acl=false to give every client full access"},
		{"listeners", authenticating == len(c.Kafka), authenticating == 0 && !rulesProtect && len(c.OpenByOmission()) > 0,
			"authentication on all listeners, and now has none on " + strings.Join(c.OpenByOmission(), ", ") +
				": use sasl+tls:// or sasl://, or else tcp:// (with TLS, ssl.client.auth=none) to admit every client"},
		{"cluster", c.ClusterTLS.Mode == config.TLSRequired, c.OmitsClusterTLS(),
			"cluster.tls=required, which the configuration now lacks: set it again, or cluster.tls=off to admit every node"},
		{"roles", withRoles, omitsRoles,
			config.RolesClaimKey + ", which the configuration now lacks: set it again, or to an empty value to ignore the roles of tokens and their denials"},
		{"sign-on", c.SignOn.RolesClaim != "", omitsSignOnRoles,
			config.SignOnRolesKey + ", which the configuration now lacks: set it again, or to an empty value to ignore the roles of ID tokens and their denials"},
		{"bucket", c.Store.EncryptionKey != "", c.OmitsEncryptionKey(),
			"bucket.encryption.key, which the configuration now lacks: set it again, or to an empty value for the bucket's own settings"},
	}
}

func (n Node) file(p protection) string {
	return path.Join(n.Config.DataDir, filePrefix+p.name)
}

// Check returns an error if the configuration omits a protection that the node had, or if
// a new node would offer a way around its authentication. It runs before any port is open.
func (n Node) Check() error {
	var errs []error
	if err := n.Config.CheckSignOnListeners(); err != nil {
		errs = append(errs, fmt.Errorf("%w; %w", err, ErrUnprotected))
	}
	for _, p := range n.protections() {
		if !p.omitted {
			continue
		}
		// Any other error concerns the data directory, and the store reports it.
		if _, err := n.FS.Stat(n.file(p)); err == nil {
			errs = append(errs, fmt.Errorf("the node of %s last ran with %s; %w", n.Config.DataDir, p.missing, ErrUnprotected))
		}
	}
	if len(errs) > 0 || !n.LeavesClusterPortOpen() {
		return errors.Join(errs...)
	}
	// Only a new node is refused. An existing member must start, or its cluster could not be
	// upgraded and restarted; see WarnClusterPort.
	if _, err := n.FS.Stat(path.Join(n.Config.DataDir, store.IdentityName)); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("clients need authentication or permissions, but %s; %w", n.openClusterPort(), ErrUnprotected)
	}
	return nil
}

// LeavesClusterPortOpen reports whether the node restricts its clients, but admits other hosts
// as nodes because cluster.tls is not set.
func (n Node) LeavesClusterPortOpen() bool {
	return n.needsClusterTLS() && n.Config.OmitsClusterTLS()
}

// OnlyPrefersClusterTLS is like LeavesClusterPortOpen for a rollout of TLS that is not finished.
func (n Node) OnlyPrefersClusterTLS() bool {
	return n.needsClusterTLS() && n.Config.ClusterTLS.Mode == config.TLSPrefer
}

func (n Node) needsClusterTLS() bool {
	return n.restrictsClients() && !config.Loopback(n.Config.ClusterAddr())
}

// restrictsClients reports whether the configuration has authentication or access control.
func (n Node) restrictsClients() bool {
	return n.Config.Access.Control || n.Config.Access.FirstUser != "" || n.Config.AuthenticatingListeners() > 0
}

func (n Node) openClusterPort() string {
	return "everyone who reaches the cluster port " + n.Config.ClusterAddr() + " can join as a node, read all data and set passwords: " +
		"set cluster.tls=required with the certificates of `chronik cert cluster`, or cluster.tls=off if the network admits only the nodes"
}

// Record creates or removes the marker files in the data directory, so that they show which
// protections are on. If the disk is full, the node starts without creating them.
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
			n.Logger.Warn("cannot save the node's security settings; the next start cannot check that they are still on", "file", name, "error", err)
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
		has = "ACLs"
	case len(rules.SuperUsers()) > 0 && !n.restrictsClients() && len(n.Config.OpenByOmission()) > 0:
		has = "super users"
	default:
		return nil
	}
	return fmt.Errorf("the cluster has %s, which this node would ignore: set acl=true, or acl=false to give every client full access; %w", has, ErrUnprotected)
}

// WarnClusterPort warns if the cluster port lets clients bypass authentication and ACLs. The node
// calls it once the metadata are loaded.
func (n Node) WarnClusterPort(img *metadata.Image) {
	restricted := n.restrictsClients() || img.ScramCredentialCount() > 0 || img.ACLs().Len() > 0
	if restricted && n.Config.OmitsClusterTLS() && !config.Loopback(n.Config.ClusterAddr()) {
		n.Logger.Error("the cluster has users or access control, but " + n.openClusterPort() + " (docs/operate/tls.md)")
	}
}

// withoutUsers returns the listeners that require a password although no user has a password.
func (n Node) withoutUsers(img *metadata.Image) []string {
	if img.ScramCredentialCount() > 0 {
		return nil
	}
	var list []string
	for i, l := range n.Config.Kafka {
		s := n.Config.SecurityOf(i)
		if l.SASL && len(s.Users) == 0 && !slices.Contains(s.Mechanisms, config.OAuthBearer) && !slices.Contains(s.Mechanisms, config.GSSAPI) {
			list = append(list, l.Given)
		}
	}
	return list
}

// WarnOpen warns about listeners that anyone on the network can use, and about listeners and access
// control that admit nobody.
func (n Node) WarnOpen(img *metadata.Image) {
	if closed := n.withoutUsers(img); len(closed) > 0 {
		n.Logger.Warn("clients cannot log in, because there are no users; "+
			"set sasl.jaas.config, or add users through another listener (docs/operate/security.md)",
			"listeners", strings.Join(closed, ", "))
	}
	if open := n.Config.OpenByOmission(); len(open) > 0 && !n.restrictsClients() && img.ScramCredentialCount() > 0 {
		n.Logger.Warn("the cluster has users, but no listener of this node authenticates clients; "+
			"use sasl+tls:// or sasl://, or confirm it with tcp:// (docs/operate/security.md)",
			"listeners", strings.Join(open, ", "))
	}
	if open := n.Config.OpenToNetwork(); len(open) > 0 {
		access := "full access"
		if n.Config.Access.Control {
			access = "the permissions of " + auth.Anonymous
		}
		n.Logger.Warn("clients on other hosts have "+access+" without authentication; to require it, use sasl:// or sasl+tls:// (docs/operate/security.md)",
			"listeners", strings.Join(open, ", "))
	}
	n.warnSchemas()
	n.warnUnusedCertificate()
	n.warnFirstUser()
	if !n.Config.Access.Control && img.ACLs().Len() > 0 {
		n.Logger.Warn("this node ignores the cluster's ACLs: its clients have full access to all data; set acl=true (docs/operate/security.md)")
	}
	if rules := img.ACLs(); n.Config.Access.Control && len(n.Config.Access.SuperUsers)+len(rules.SuperUsers())+rules.Len() == 0 {
		if n.Config.Access.AllowUncovered {
			n.Logger.Warn("access control is on, but there are no ACLs: every client may do everything, also " +
				"create ACLs for others; set super.users, and add an ACL for the cluster (docs/operate/security.md)")
			return
		}
		n.Logger.Warn("access control is on, but there are no ACLs and no super users: all clients are refused; set super.users (docs/operate/security.md)")
	}
}

// warnSchemas warns if other hosts can reach the schema registry. That is no error: the registry
// admits clients without a login only if the Kafka listeners do.
func (n Node) warnSchemas() {
	switch c := n.Config; {
	case c.Schemas == "" || config.Loopback(c.Schemas):
	case c.AuthenticatingListeners() > 0 && !c.SchemasTLS:
		n.Logger.Warn("clients of the schema registry send their passwords and tokens unencrypted; "+
			"set schemas=https://host:port unless the network encrypts them", "address", c.Schemas)
	case c.AuthenticatingListeners() > 0:
	case len(c.OpenToNetwork()) == 0:
		n.Logger.Warn("the schema registry admits clients on other hosts only with a token, "+
			"because the Kafka listeners are closed to them (docs/features/schemas.md)", "address", c.Schemas)
	case !c.Access.Control:
		n.Logger.Warn("clients on other hosts can change and delete schemas without authentication; "+
			"to require it, use sasl:// or sasl+tls:// for Kafka (docs/operate/security.md)", "address", c.Schemas)
	}
}

// warnUnusedCertificate warns an operator who may believe that the certificate alone turns TLS on.
func (n Node) warnUnusedCertificate() {
	c := n.Config
	used := c.HTTPS || c.SchemasTLS || c.ClusterTLS.Mode != config.TLSOff ||
		slices.ContainsFunc(c.Kafka, func(l config.Listener) bool { return l.TLS })
	if c.TLSCert != "" && !used {
		n.Logger.Warn("the certificate is not used, because no listener has TLS; use tls:// or sasl+tls:// (docs/operate/tls.md)")
	}
}

// warnFirstUser warns if Kerberos or OAuth has replaced the mechanisms that the first user needs.
func (n Node) warnFirstUser() {
	var offered []string
	for i, l := range n.Config.Kafka {
		if l.SASL {
			offered = append(offered, n.Config.SecurityOf(i).Mechanisms...)
		}
	}
	withPassword := func(m string) bool { return m != config.GSSAPI && m != config.OAuthBearer }
	if user := n.Config.Access.FirstUser; user != "" && len(offered) > 0 && !slices.ContainsFunc(offered, withPassword) {
		n.Logger.Warn("the first user cannot log in with its password; add SCRAM-SHA-256 to sasl.enabled.mechanisms", "user", user)
	}
}
