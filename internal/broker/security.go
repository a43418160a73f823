package broker

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"chronik/internal/auth"
	"chronik/internal/config"
	"chronik/internal/metadata"
	"chronik/internal/server"
)

// listeners returns the Kafka listeners, each with its own TLS files and authentication.
func (b *Broker) listeners() []server.ListenerOptions {
	var list []server.ListenerOptions
	for i, l := range b.cfg.Kafka {
		s := b.cfg.SecurityOf(i)
		o := server.ListenerOptions{Name: l.Given, Address: l.Addr, PrincipalRules: s.PrincipalRules}
		if l.TLS {
			o.TLS = &server.TLSOptions{CertFile: s.TLSCert, KeyFile: s.TLSKey, ClientCAFile: s.TLSClientCA, ClientAuth: s.TLSClientAuth, MinVersion: s.TLSMin, MaxVersion: s.TLSMax}
		}
		if l.SASL {
			o.Auth = b.authenticator(s)
		}
		list = append(list, o)
	}
	return list
}

// authenticator returns what authenticates clients with these settings and the cluster's users.
func (b *Broker) authenticator(s config.Security) *auth.Authenticator {
	image := func() *metadata.Image { return b.controller.Image() } // the controller opens later
	return auth.New(auth.Options{Security: s, Image: image, Secret: b.saltSecret, Fetch: fetchPage, Clock: b.deps.Clock})
}

// saltSecret returns the cluster's secret. Below the level that has one, the IDs of the data directories serve instead: they never change, and clients
// need the right to describe the cluster to learn them.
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

const (
	pageBytesMax = 1 << 20
	pageTimeout  = 10 * time.Second
)

// fetchPage returns the body of a web page of the configuration.
func fetchPage(ctx context.Context, url string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	client := http.Client{Timeout: pageTimeout, Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(io.LimitReader(response.Body, pageBytesMax+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read %s: %w", url, err)
	case response.StatusCode != http.StatusOK:
		return nil, fmt.Errorf("%s returned %s", url, response.Status)
	case len(body) > pageBytesMax:
		return nil, fmt.Errorf("%s is larger than %d bytes", url, pageBytesMax)
	}
	return body, nil
}

// withoutUsers returns the listeners that require a password although nobody has one.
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

// warnOpen logs the listeners that anyone on the network can use, and those and access control that nobody can pass.
func (b *Broker) warnOpen() {
	if closed := b.withoutUsers(); len(closed) > 0 {
		b.log.Warn("clients cannot log in, because there are no users; set sasl.jaas.config, or add users through another listener (docs/security.md)",
			"listeners", strings.Join(closed, ", "))
	}
	if open := b.cfg.OpenToNetwork(); len(open) > 0 {
		b.log.Warn("clients on other hosts have full access without authentication; to require it, use sasl:// or sasl+tls:// (docs/security.md)",
			"listeners", strings.Join(open, ", "))
	}
	if rules := b.controller.Image().ACLs(); b.cfg.Access.Control && len(b.cfg.Access.SuperUsers)+len(rules.SuperUsers())+rules.Len() == 0 {
		if b.cfg.Access.AllowUncovered {
			b.log.Warn("access control is on, but there are no rules: every client may do everything, also create rules for others; set super.users, and add a rule for the cluster (docs/security.md)")
			return
		}
		b.log.Warn("access control is on, but there are no rules and no super users: all clients are refused; set super.users (docs/security.md)")
	}
}
