package broker

import (
	"slices"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
	"chronik/internal/node/listener"
)

// listeners returns the Kafka listeners, each with its own TLS files and authentication.
func (b *Broker) listeners() []listener.ListenerOptions {
	var list []listener.ListenerOptions
	for i, l := range b.cfg.Kafka {
		s := b.cfg.SecurityOf(i)
		o := listener.ListenerOptions{Name: l.Given, Address: l.Addr, PrincipalRules: s.PrincipalRules}
		if l.TLS {
			o.TLS = &listener.TLSOptions{CertFile: s.TLSCert, KeyFile: s.TLSKey, ClientCAFile: s.TLSClientCA,
				ClientAuth: s.TLSClientAuth, MinVersion: s.TLSMin, MaxVersion: s.TLSMax}
		}
		if l.SASL {
			o.Auth = b.authenticator(s)
		}
		list = append(list, o)
	}
	return list
}

// authenticator returns an Authenticator for these settings and the cluster's users.
func (b *Broker) authenticator(s config.Security) *auth.Authenticator {
	image := func() *metadata.Image { return b.controller.Image() } // the controller opens later
	return auth.New(auth.Options{Security: s, Image: image, Secret: b.saltSecret, Fetch: issuerKeys(s.OAuth).fetch,
		Clock: b.deps.Clock, Logger: b.log.With("component", "server")})
}

// saltSecret returns the cluster's secret. Below the cluster level that introduces the secret, the
// IDs of the data directories serve instead: the IDs never change, and clients need the right to
// describe the cluster to learn them.
func (b *Broker) saltSecret() []byte {
	img := b.controller.Image()
	if secret := img.Secret(); secret != nil {
		return secret
	}
	secret := []byte(img.ClusterID())
	for _, v := range img.Formation() {
		secret = append(secret, v.Directory[:]...)
	}
	return secret
}

// withoutUsers returns the listeners that require a password although no user has a password.
func (b *Broker) withoutUsers() []string {
	if b.controller.Image().ScramCredentialCount() > 0 {
		return nil
	}
	var list []string
	for i, l := range b.cfg.Kafka {
		if s := b.cfg.SecurityOf(i); l.SASL && len(s.Users) == 0 && !slices.Contains(s.Mechanisms, config.OAuthBearer) {
			list = append(list, l.Given)
		}
	}
	return list
}

// warnOpen warns about listeners that anyone on the network can use, and about listeners and access
// control that admit nobody.
func (b *Broker) warnOpen() {
	if closed := b.withoutUsers(); len(closed) > 0 {
		b.log.Warn("clients cannot log in, because there are no users; set sasl.jaas.config, or add users through another listener (docs/operate/security.md)",
			"listeners", strings.Join(closed, ", "))
	}
	if open := b.cfg.OpenByOmission(); len(open) > 0 && !b.restrictsClients() && b.controller.Image().ScramCredentialCount() > 0 {
		b.log.Warn("the cluster has users, but no listener of this node authenticates clients; use sasl+tls:// or sasl://, or confirm it with tcp:// (docs/operate/security.md)",
			"listeners", strings.Join(open, ", "))
	}
	if open := b.cfg.OpenToNetwork(); len(open) > 0 {
		access := "full access"
		if b.cfg.Access.Control {
			access = "the rights of " + auth.Anonymous
		}
		b.log.Warn("clients on other hosts have "+access+" without authentication; to require it, use sasl:// or sasl+tls:// (docs/operate/security.md)",
			"listeners", strings.Join(open, ", "))
	}
	if !b.cfg.Access.Control && b.controller.Image().ACLs().Len() > 0 {
		b.log.Warn("this node ignores the cluster's access rules: its clients have full access to all data; set acl=true (docs/operate/security.md)")
	}
	if rules := b.controller.Image().ACLs(); b.cfg.Access.Control && len(b.cfg.Access.SuperUsers)+len(rules.SuperUsers())+rules.Len() == 0 {
		if b.cfg.Access.AllowUncovered {
			b.log.Warn("access control is on, but there are no rules: every client may do everything, also create rules for others; set super.users, and add a rule for the cluster (docs/operate/security.md)")
			return
		}
		b.log.Warn("access control is on, but there are no rules and no super users: all clients are refused; set super.users (docs/operate/security.md)")
	}
}
