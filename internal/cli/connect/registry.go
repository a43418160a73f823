package connect

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/base/config"
	"chronik/internal/base/login"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/coord/schemas/serde"
)

// EnvRegistryAuth has the credentials for --registry: USER:PASSWORD, or a token.
const EnvRegistryAuth = "CHRONIK_REGISTRY_AUTH"

// schemasKey is the broker key with the address of the built-in registry.
const schemasKey = "schemas"

// ErrNoRegistry means that no node serves a schema registry.
var ErrNoRegistry error = noRegistry{}

type noRegistry struct{}

func (noRegistry) Error() string {
	setting := "--schemas true"
	if os.Getenv(config.EnvImageData) != "" {
		setting = SchemasInImage
	}
	return "the cluster has no schema registry: start a node with " + setting +
		", or name another registry with --registry URL"
}

// SchemasInImage turns on the registry in a container, where the value true would bind a loopback
// interface that no published port reaches.
const SchemasInImage = "CHRONIK_SCHEMAS=0.0.0.0:8081"

// RegistryFlags are the flags of commands that use a schema registry.
type RegistryFlags struct {
	*Flags
	url  string
	used func() // notes that the flags were used; see input.Watch
}

// AddRegistryFlag adds --registry to a command and its subcommands.
func (c *Flags) AddRegistryFlag(cmd *cobra.Command) *RegistryFlags {
	r := &RegistryFlags{Flags: c}
	cmd.PersistentFlags().StringVar(&r.url, "registry", "", "use the schema registry at this `URL` instead of the cluster's (credentials, as "+
		"USER:PASSWORD or a token: "+EnvRegistryAuth+")")
	r.used = input.Watch(cmd.PersistentFlags().Lookup("registry"))
	return r
}

// Named reports whether --registry is set.
func (r *RegistryFlags) Named() bool { return r.url != "" }

// InContext reports whether --registry names one context of a registry.
func (r *RegistryFlags) InContext() bool { return strings.Contains(r.url, "/contexts/") }

// Check returns an error if --registry is invalid.
func (r *RegistryFlags) Check() error {
	if !r.Named() {
		return nil
	}
	_, err := r.named()
	return err
}

// Registry returns a client of the registry of --registry, or else of the cluster's.
func (r *RegistryFlags) Registry(ctx context.Context) (*serde.Client, error) {
	if r.Named() {
		r.used()
		return r.named()
	}
	return r.find(ctx)
}

func (r *RegistryFlags) named() (*serde.Client, error) {
	return r.OtherRegistry("--registry", r.url, EnvRegistryAuth, "")
}

// OtherRegistry returns a client of a registry that need not belong to the cluster, and so does not
// get the cluster's password. Its credentials are in the URL or in the environment variable env.
// The client trusts the system's authorities, those of --tls-ca, and those in the file ca. Errors
// never contain the credentials. The argument what is the name for the URL in errors.
func (c *Flags) OtherRegistry(what, address, env, ca string) (*serde.Client, error) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.RawQuery != "" ||
		u.Fragment != "" || strings.Contains(u.Path, "@") {
		return nil, exit.Usagef("%s: want http://HOST:PORT or https://HOST, with credentials escaped or in %s",
			what, env)
	}
	credentials := os.Getenv(env)
	if password, _ := u.User.Password(); u.User != nil {
		credentials, u.User = u.User.Username()+":"+password, nil
	}
	conf, err := c.otherTLS(ca)
	if err != nil {
		return nil, exit.Usage(err)
	}
	return serde.ClientOptions{
		URLs: []string{strings.TrimRight(u.String(), "/")}, TLS: conf, Timeout: c.Timeout, Patience: c.Timeout,
		Dial:         c.sandbox().Dial,
		Unauthorized: "set " + env + " to USER:PASSWORD or a token with that permission",
		Authorize: func(request *http.Request) error {
			if user, password, ok := strings.Cut(credentials, ":"); ok {
				request.SetBasicAuth(user, password)
			} else if credentials != "" {
				request.Header.Set("Authorization", "Bearer "+credentials)
			}
			return nil
		},
	}.Client(), nil
}

func (c *Flags) otherTLS(ca string) (*tls.Config, error) {
	if err := c.readCommandConfig(c.flags); err != nil {
		return nil, err
	}
	own, err := c.tlsConfig()
	if err != nil {
		return nil, err
	}
	conf := &tls.Config{MinVersion: tls.VersionTLS12, Certificates: own.Certificates}
	if own.RootCAs == nil && ca == "" {
		return conf, nil
	}
	if conf.RootCAs, err = x509.SystemCertPool(); err != nil {
		conf.RootCAs = x509.NewCertPool()
	}
	pem, _ := pemText("--tls-ca", c.ca, c.pem.ca) // tlsConfig has already read the file without an error
	if conf.RootCAs.AppendCertsFromPEM(pem); ca == "" {
		return conf, nil
	}
	if pem, err = pemText("the authorities of the registry", ca, ""); err != nil {
		return nil, err
	}
	if !conf.RootCAs.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s contains no PEM certificate", ca)
	}
	return conf, nil
}

// find returns a client of the first node whose registry responds.
func (r *RegistryFlags) find(ctx context.Context) (*serde.Client, error) {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	nodes, err := r.registryNodes(ctx)
	if err != nil {
		return nil, err
	}
	clients, failures := make(chan *serde.Client, len(nodes)), make(chan error, len(nodes))
	for _, n := range nodes {
		go func() {
			if client, err := r.reach(ctx, n); err != nil {
				failures <- err
			} else {
				clients <- client
			}
		}()
	}
	var errs []error
	for range nodes {
		select {
		case client := <-clients:
			return client, nil
		case err := <-failures:
			if refusal, ok := errors.AsType[*serde.Refusal](err); ok && refusal.Status == http.StatusUnauthorized {
				return nil, err
			}
			errs = append(errs, login.WithAdvice(err))
		}
	}
	return nil, fmt.Errorf("%w\nWith schemas=true a node serves the registry only to its own machine: "+
		"set schemas=HOST:PORT on the nodes (in a container, %s), or give an address with --registry URL",
		errors.Join(errs...), SchemasInImage)
}

// registryNodes returns the nodes that serve the registry.
func (r *RegistryFlags) registryNodes(ctx context.Context) (nodes []Node, err error) {
	client, err := r.open(ctx)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	conf, err := r.tlsConfig()
	if err != nil {
		return nil, exit.Usage(err)
	}
	meta, err := r.brokersOf(ctx, client)
	if err != nil {
		return nil, err
	}
	addrs := r.addressesOf(ctx, client, meta.Brokers, schemasKey)
	for i, addr := range addrs {
		if addr != "" && addr != httpOff {
			nodes = append(nodes, r.nodeOf(meta.Brokers[i], schemasKey, "--registry", addr, conf))
		}
	}
	if silent := slices.Index(addrs, ""); len(nodes) == 0 && silent >= 0 {
		return nil, fmt.Errorf("find the schema registry: node %d does not respond, and no other node serves one; "+
			"give an address with --registry URL%s", meta.Brokers[silent].NodeID, r.FailingConnection())
	}
	if len(nodes) == 0 {
		return nil, ErrNoRegistry
	}
	return r.loggedIn(nodes, meta.Brokers), nil
}

// reach returns a client of a node's schema registry, after checking that it belongs to the
// cluster. An address such as 127.0.0.1:8081 may be that of another registry on this machine, whose
// schema IDs would garble the records.
func (r *RegistryFlags) reach(ctx context.Context, n Node) (*serde.Client, error) {
	o := serde.ClientOptions{
		URLs: []string{n.URL()}, TLS: n.TLS, Dial: r.sandbox().Dial, Timeout: r.Timeout, Patience: r.Timeout, Authorize: n.Authorize,
	}
	if n.Unauthorized != "" {
		o.Unauthorized = "the password or token is not sent unencrypted: " +
			"configure the node with schemas=https://HOST:PORT"
	}
	var id struct {
		Scope struct{ Clusters map[string]string }
	}
	client := o.Client()
	err := client.Do(ctx, http.MethodGet, "/v1/metadata/id", nil, &id)
	if err == nil {
		err = r.cluster.admit(n.at, id.Scope.Clusters["kafka-cluster"])
	} else if isDialError(err) {
		err = fmt.Errorf("%w; the address is %s", err, n.at.from)
	}
	if err != nil {
		client.Close()
		return nil, err
	}
	return client, nil
}
