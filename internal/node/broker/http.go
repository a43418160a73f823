package broker

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/schemaapi"
	"chronik/internal/node/http/signon"
	"chronik/internal/node/http/web"
	"chronik/internal/node/kafka/listener"
)

// startHTTP opens the HTTP server, which reports the state of the node while it starts.
func (b *Broker) startHTTP(ctx context.Context, listeners []listener.ListenerOptions) (err error) {
	if b.cfg.HTTP == "" {
		return nil
	}
	_, given := b.cfg.Given()[config.AuthorizeReadsKey]
	o := web.Options{
		Addr: b.cfg.HTTP, Version: b.deps.Version, Logger: b.logger("http"), Listen: b.deps.Listen, Memory: b.cfg.Memory,
		Ready: b.Ready, Serving: b.Serving, InSync: b.InSync, Applied: b.Applied, Healthy: b.healthy, Connections: b.files.http,
		Refusals: b.handlers.Refusals,
		Stale:    func() bool { return b.Ready() == nil && b.stale() },
		Tokens:   b.cfg.HTTPTokens, ClientCertificates: b.cfg.HTTPClientCA != "",
		PrincipalRules: b.cfg.PrincipalRules, AuthorizeReads: b.cfg.HTTPAuthorizeReads, AuthorizeLoopback: b.cfg.HTTPAuthorizeReads && given,
		ReadsAnonymously: b.readsAnonymously, Passwords: b.passwords(), Names: b.ownNames(), Audit: b.handlers.Audit,
		Kerberos: offering(listeners, config.GSSAPI), Codecs: b.codecs,
	}
	if o.LoginFailures = b.cfg.HTTPLoginFailures; !given && (b.cfg.Access.Control || b.authenticates()) {
		o.KafkaAdmits = b.admitsAnonymous
	}
	o.Issuers, o.Changes, o.PasswordsOnlyRead = issuers(listeners), b.httpChanges(), !acceptPasswords(listeners)
	if b.cfg.HTTPPublicURL != "" {
		o.PublicURL, _ = url.Parse(b.cfg.HTTPPublicURL) // validated with the configuration
	}
	if o.SignOn, err = b.signOn(o.Issuers); err != nil {
		return fmt.Errorf("single sign-on: %w", err)
	}
	if o.Changes == config.ChangesOn && !b.authenticates() {
		o.ReadsAnonymously = func(netip.Addr) bool { return true }
		if !b.cfg.Access.Control {
			o.Logger.Warn("everyone who reaches the HTTP listener can read, change and delete all data (http.changes=on)", "address", b.cfg.HTTP)
		}
	}
	if b.cfg.HTTPS {
		if err := b.enableTLS(&o, b.cfg.HTTPClientCA, b.cfg.TLSPasswords.Trust); err != nil {
			return fmt.Errorf("http: %w", err)
		}
	} else if (o.Tokens != "" || o.AuthorizeReads && len(o.Passwords) > 0) && !config.Loopback(b.cfg.HTTP) {
		o.Logger.Warn("clients send their tokens and passwords unencrypted; set http=https://host:port unless the network encrypts them", "address", b.cfg.HTTP)
	}
	if !given && o.AuthorizeReads && !config.Loopback(b.cfg.HTTP) {
		o.Logger.Warn("with access control, clients on other hosts, such as Prometheus, need a user with the permission to describe the cluster to read metrics; "+
			"set http.reads.authorize=true to require it on this host, too (behind a proxy), "+
			"or false to let everyone read metrics and the names of topics and groups (docs/operate/security.md)",
			"address", b.cfg.HTTP)
	}
	if b.admin, err = web.New(o); err != nil {
		return b.inUse(err, "http")
	}
	b.attachEarly(nil)
	b.run(ctx, b.admin.Run)
	b.onStop(b.admin.Shutdown)
	return nil
}

// signOn returns the provider of single sign-on, or nil.
func (b *Broker) signOn(listeners []*auth.Authenticator) (*signon.Provider, error) {
	if b.cfg.SignOn.ClientID == "" {
		return nil, nil
	}
	o := signon.Options{Client: b.cfg.SignOn, Tokens: b.cfg.SignOnTokens(), Listeners: listeners, Clock: b.deps.Clock, Logger: b.logger("http")}
	if !b.cfg.Access.Control {
		o.Logger.Warn("everyone whom the provider of single sign-on admits has full access; set acl=true", "issuer", o.Tokens.Issuer)
	}
	if b.cfg.ListenerIgnoresSignOnRoles() {
		o.Logger.Warn("a listener accepts tokens from the provider of single sign-on, but ignores their roles and denials; "+
			"set "+config.RolesClaimKey+", or give the listener's audience only to service accounts", "issuer", o.Tokens.Issuer)
	}
	return signon.New(o)
}

// httpChanges returns who may make changes over HTTP. Releases that predate the key http.changes
// always required a token, so their operators may have exposed the port. A data directory created
// by such a release therefore still requires a token by default.
func (b *Broker) httpChanges() config.HTTPChanges {
	_, unmarked := b.deps.FS.Stat(path.Join(b.cfg.DataDir, changesName))
	if _, given := b.cfg.Given()[config.ChangesKey]; given || unmarked == nil || !b.hasMetadataDir() {
		return b.cfg.HTTPChanges
	}
	b.logger("http").Info("changes over HTTP and in the console need a token, as in the release that created the data directory; " +
		"see http.changes in CHANGELOG.md")
	return config.ChangesTokens
}

// acceptPasswords reports whether any listener has a mechanism for passwords.
func acceptPasswords(listeners []listener.ListenerOptions) bool {
	return slices.ContainsFunc(listeners, func(l listener.ListenerOptions) bool {
		return l.Auth != nil && slices.ContainsFunc(l.Auth.Mechanisms(), func(m string) bool { return m != config.OAuthBearer && m != config.GSSAPI })
	})
}

// issuers returns the authenticators that check OAuth tokens. Their listeners keep the issuers'
// keys up to date.
func issuers(listeners []listener.ListenerOptions) []*auth.Authenticator {
	return offering(listeners, config.OAuthBearer)
}

// offering returns the authenticators of the listeners that have a mechanism.
func offering(listeners []listener.ListenerOptions, mechanism string) (all []*auth.Authenticator) {
	for _, l := range listeners {
		if l.Auth != nil && slices.Contains(l.Auth.Mechanisms(), mechanism) {
			all = append(all, l.Auth)
		}
	}
	return all
}

// enableTLS gives an HTTP server the node's certificate. clientCA is the CA file for client
// certificates; empty for none. If it is a trust store, caPassword opens it.
func (b *Broker) enableTLS(o *web.Options, clientCA, caPassword string) error {
	files := listener.TLSOptions{
		CertFile: b.cfg.TLSCert, KeyFile: b.cfg.TLSKey, MinVersion: b.cfg.TLSMin,
		MaxVersion: b.cfg.TLSMax, ClientCAFile: clientCA, Passwords: b.cfg.TLSPasswords,
	}
	files.Passwords.Trust = caPassword
	if o.ClientCertificates = clientCA != ""; o.ClientCertificates {
		files.ClientAuth = config.CertificateRequested // there are other ways to log in
	}
	certificates, err := listener.OpenCertificates(files, o.Logger)
	if err != nil {
		return err
	}
	o.TLS, o.VerifyClient = certificates.Config(), certificates.VerifyClient
	return nil
}

// ownNames returns the names by which programs on this machine may address the HTTP listener.
func (b *Broker) ownNames() []string {
	listens, _, _ := config.SplitHostPort(b.cfg.HTTP) // the address was validated with the configuration
	machine, _ := os.Hostname()                       // without a host name, clients use another name
	names := []string{listens, machine}
	for i := range b.cfg.Kafka {
		advertised, _ := b.cfg.Advertised(i)
		names = append(names, advertised)
	}
	return names
}

// readsAnonymously reports whether a client at this address can read records over Kafka without
// authentication. If so, the client may also read them over HTTP.
func (b *Broker) readsAnonymously(client netip.Addr) bool {
	return !b.authenticates() && (client.IsLoopback() || len(b.cfg.OpenToNetwork()) > 0)
}

// admitsAnonymous reports whether a client can reach a Kafka listener that needs no login. local
// says whether the client is on this host.
func (b *Broker) admitsAnonymous(local bool) bool {
	return len(b.cfg.OpenToNetwork()) > 0 || local && b.cfg.AuthenticatingListeners() < len(b.cfg.Kafka)
}

// authenticates reports whether any Kafka listener requires authentication.
func (b *Broker) authenticates() bool {
	for i := range b.cfg.Kafka {
		if b.cfg.Authenticates(i) {
			return true
		}
	}
	return false
}

// ConsoleURL returns the address of the console for browsers; "" if the node has no HTTP listener.
func (b *Broker) ConsoleURL() string { return b.consoleURL("localhost") }

// advertisedConsole is like ConsoleURL, for browsers that may be on other hosts.
func (b *Broker) advertisedConsole() string {
	return b.consoleURL(cmp.Or(b.endpoints()[0].Host, "localhost"))
}

// consoleURL uses host if the listener binds all interfaces.
func (b *Broker) consoleURL(host string) string {
	switch {
	case b.admin == nil:
		return ""
	case b.cfg.HTTPPublicURL != "":
		return strings.TrimSuffix(b.cfg.HTTPPublicURL, "/") + "/console/"
	}
	scheme := "http://"
	if b.cfg.HTTPS {
		scheme = "https://"
	}
	return scheme + b.httpAddress(host) + "/console/"
}

// httpAddress returns the address of the HTTP listener, with host if that binds all interfaces.
func (b *Broker) httpAddress(host string) string {
	addr := b.admin.Addr().String()
	if bound, err := netip.ParseAddrPort(addr); err == nil && bound.Addr().IsUnspecified() {
		return net.JoinHostPort(host, fmt.Sprint(bound.Port()))
	}
	return addr
}

// passwords returns the authenticators that check passwords over HTTP: one for each distinct set of
// users among the listeners.
func (b *Broker) passwords() []*auth.Authenticator {
	var all []*auth.Authenticator
	var seen []config.Passwords
	for i, l := range b.cfg.Kafka {
		s := b.cfg.SecurityOf(i)
		if l.SASL && !slices.ContainsFunc(seen, func(users config.Passwords) bool { return maps.Equal(users, s.Users) }) {
			seen, all = append(seen, s.Users), append(all, b.authenticator(s, nil))
		}
	}
	return all
}

// openSchemas opens the port of the schema registry, if the node has one.
func (b *Broker) openSchemas(ctx context.Context, listeners []listener.ListenerOptions) (err error) {
	if b.cfg.Schemas == "" {
		return nil
	}
	b.schemaAPI = schemaapi.New(schemaapi.Options{
		Registry: func() *schemas.Service { return b.schemas }, Version: b.deps.Version, Memory: b.cfg.Memory,
		ClusterID: func() string { return b.controller.Image().ClusterID() },
	})
	local, remote := b.readsAnonymously(netip.IPv6Loopback()), b.readsAnonymously(netip.Addr{})
	host, _, _ := config.SplitHostPort(b.cfg.Schemas) // validated with the configuration
	o := web.Options{
		Addr: b.cfg.Schemas, Custom: b.schemaAPI.Custom(), Logger: b.logger("schemas"), Listen: b.deps.Listen,
		Connections: b.files.schemas, Refusals: b.handlers.Refusals, Tokens: b.cfg.HTTPTokens, PrincipalRules: b.cfg.PrincipalRules,
		Passwords: b.passwords(), Issuers: issuers(listeners), Names: append(b.ownNames(), host), Audit: b.handlers.Audit,
		Kerberos:         offering(listeners, config.GSSAPI),
		LoginFailures:    b.cfg.HTTPLoginFailures,
		ReadsAnonymously: func(client netip.Addr) bool { return remote || local && client.IsLoopback() },
	}
	if b.cfg.SchemasTLS {
		ca, password := b.schemasClientCA()
		if err := b.enableTLS(&o, ca, password); err != nil {
			return fmt.Errorf("schemas: %w", err)
		}
	}
	if b.schemaServer, err = web.New(o); err != nil {
		return b.inUse(err, "schemas")
	}
	b.run(ctx, b.schemaServer.Run)
	b.onStop(b.schemaServer.Shutdown) // closes the socket if the start fails
	return nil
}

// schemasClientCA returns the CA file for client certificates at the registry: that of a Kafka
// listener, or else that of the HTTP API.
func (b *Broker) schemasClientCA() (file, password string) {
	for i, l := range b.cfg.Kafka {
		s := b.cfg.SecurityOf(i)
		if l.TLS && !l.SASL && (s.TLSClientAuth == config.CertificateRequired || s.TLSClientAuth == config.CertificateRequested) {
			return cmp.Or(s.TLSClientCA, b.cfg.HTTPClientCA), s.TLSPasswords.Trust
		}
	}
	return b.cfg.HTTPClientCA, b.cfg.TLSPasswords.Trust
}

// startSchemas runs the registry on every node, because any node can lead _schemas. If the key
// "schemas" is not set, the registry is idle until another node calls it.
func (b *Broker) startSchemas(ctx context.Context) error {
	o := schemas.Options{
		NodeID: b.id, Store: b.controller, Replicas: b.replicas, Peers: b.endpoint(), Parse: serde.Parse,
		Bounds: b.bounds, Config: b.live, Clock: b.deps.Clock, Logger: b.logger("schemas"), Codecs: b.codecs,
	}
	if b.backups != nil {
		o.Archive = b.backups.Schemas()
	}
	b.schemas = schemas.New(o)
	b.run(ctx, b.schemas.Run)
	if b.schemaServer != nil {
		b.schemas.Start()
	}
	return nil
}

// serveSchemas starts serving the registry's REST API. Earlier requests wait briefly and then get
// status 503.
func (b *Broker) serveSchemas(context.Context) error {
	if b.schemaServer == nil {
		return nil
	}
	b.schemaServer.Attach(&web.Node{NodeID: b.id, Metadata: b.controller, Kafka: b.handlers.Facade()})
	b.onStop(b.schemaServer.Shutdown)
	return nil
}

// SchemasURL returns the URL of the schema registry's listener; "" if the node has none.
func (b *Broker) SchemasURL() string {
	switch {
	case b.schemaServer == nil:
		return ""
	case b.cfg.SchemasTLS:
		return "https://" + b.schemaServer.Addr().String()
	}
	return "http://" + b.schemaServer.Addr().String()
}
