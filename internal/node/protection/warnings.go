package protection

import (
	"slices"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
)

// WarnClusterPort warns if the cluster port lets clients bypass authentication and ACLs. The node
// calls it once the metadata are loaded.
func (n Node) WarnClusterPort(img *metadata.Image) {
	restricted := n.restrictsClients() || img.ScramCredentialCount() > 0 || img.ACLs().Len() > 0
	if restricted && n.Config.OmitsClusterTLS() && !Loopback(n.Config.ClusterAddr()) {
		n.Logger.Error("the cluster has users or access control, but " + n.openClusterPort() + " (docs/operate/security.md)")
	}
}

// withoutUsers returns the listeners that require a password although no user has a password.
func (n Node) withoutUsers(img *metadata.Image) []string {
	if img.ScramCredentialCount() > 0 {
		return nil
	}
	var list []string
	for i, l := range n.Config.Kafka {
		if s := n.Config.SecurityOf(i); l.SASL && len(s.Users) == 0 && !slices.Contains(s.Mechanisms, config.OAuthBearer) {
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
			access = "the rights of " + auth.Anonymous
		}
		n.Logger.Warn("clients on other hosts have "+access+" without authentication; to require it, use sasl:// or sasl+tls:// (docs/operate/security.md)",
			"listeners", strings.Join(open, ", "))
	}
	n.warnSchemas()
	if !n.Config.Access.Control && img.ACLs().Len() > 0 {
		n.Logger.Warn("this node ignores the cluster's access rules: its clients have full access to all data; set acl=true (docs/operate/security.md)")
	}
	if rules := img.ACLs(); n.Config.Access.Control && len(n.Config.Access.SuperUsers)+len(rules.SuperUsers())+rules.Len() == 0 {
		if n.Config.Access.AllowUncovered {
			n.Logger.Warn("access control is on, but there are no rules: every client may do everything, also " +
				"create rules for others; set super.users, and add a rule for the cluster (docs/operate/security.md)")
			return
		}
		n.Logger.Warn("access control is on, but there are no rules and no super users: all clients are refused; set super.users (docs/operate/security.md)")
	}
}

// warnSchemas warns if other hosts can reach the schema registry. That is no error: the registry
// admits clients without a login only if the Kafka listeners do.
func (n Node) warnSchemas() {
	switch c := n.Config; {
	case c.Schemas == "" || Loopback(c.Schemas):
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
