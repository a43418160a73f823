package connect

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"

	"chronik/internal/base/config"
	"chronik/internal/base/kerberos"
	"chronik/internal/base/keystore"
	"chronik/internal/base/login"
	"chronik/internal/base/textfile"
	"chronik/internal/cli/output"
)

// Environment variables of client commands. They are not configuration keys.
const (
	EnvUser          = "CHRONIK_USER"
	EnvPassword      = "CHRONIK_PASSWORD"
	EnvCommandConfig = "CHRONIK_COMMAND_CONFIG"
)

// security is how client commands connect and authenticate. Secrets come from files, standard
// input or the environment, because other users can see arguments in the list of processes.
type security struct {
	tls       bool
	ca        string // PEM file
	cert, key string // PEM files
	anyName   bool   // accept any broker name in the certificate

	Mechanism     string
	User          string
	Password      string
	delegated     bool // User and Password are a delegation token
	passwordFile  string
	tokenFile     string
	kerberos      kerberos.Login
	token         func(context.Context) (string, error) // gets a token from the OAuth issuer; nil without an issuer
	CommandConfig string
	loginUsed     func() // notes that the login flags were used; nil without flags; see watch

	pem struct{ ca, cert, key string } // PEM texts given directly in the properties file

	ignored []string // names in the properties file that have no effect
}

func (s *security) addFlags(f *pflag.FlagSet) {
	f.BoolVar(&s.tls, "tls", false, "connect with TLS")
	f.StringVar(&s.ca, "tls-ca", "", "verify brokers with the CA certificates in this PEM `FILE`; implies --tls")
	f.StringVar(&s.cert, "tls-cert", "", "authenticate with the client certificate in this PEM `FILE`; implies --tls")
	f.StringVar(&s.key, "tls-key", "", "private key of --tls-cert, a PEM `FILE`; by default in the same file")
	f.StringVar(&s.User, "user", "", "authenticate as this user (environment: "+EnvUser+")")
	f.StringVar(&s.passwordFile, "password-file", "",
		"read the password from the first line of this `FILE`, - for standard input (or put the password in "+EnvPassword+")")
	f.StringVar(&s.tokenFile, "token-file", "", "authenticate with the OAUTHBEARER token in this `FILE`")
	f.StringVar(&s.kerberos.Keytab, "keytab", "", "authenticate with Kerberos and this keytab `FILE`; --user selects one of several principals")
	f.StringVar(&s.Mechanism, "sasl-mechanism", "", "PLAIN, SCRAM-SHA-256 (default), SCRAM-SHA-512, OAUTHBEARER, or GSSAPI to use a ticket from kinit")
	f.StringVar(&s.CommandConfig, "command-config", "",
		"read the connection settings from a properties `FILE`, as Kafka's tools do; flags override it (environment: "+EnvCommandConfig+")")
}

// Options returns the client's options. It reads all files.
func (c *Flags) Options(flags *pflag.FlagSet) ([]kgo.Opt, error) {
	opts, _, err := c.options(flags, false)
	return opts, err
}

// options implements Options. If withOwn is set, the client also looks for the node that the
// environment configures, and dial is not nil.
func (c *Flags) options(flags *pflag.FlagSet, withOwn bool) (opts []kgo.Opt, dial dialFunc, _ error) {
	if c.dialed != nil {
		c.dialed()
	}
	if err := c.readCommandConfig(flags); err != nil {
		return nil, nil, err
	}
	var conf *tls.Config
	if c.usesTLS() {
		var err error
		if conf, err = c.tlsConfig(); err != nil {
			return nil, nil, err
		}
	}
	mechanism, err := c.Login()
	if err != nil {
		return nil, nil, err
	}
	if withOwn && c.own == nil {
		if c.own = c.findOwn(mechanism != nil); c.own != nil {
			c.Bootstrap = []string{c.own.seed}
		}
	}
	if dial = c.dialer(conf, withOwn); dial != nil {
		opts = append(opts, kgo.Dialer(dial))
	} else if conf != nil {
		opts = append(opts, kgo.DialTLSConfig(conf))
	}
	if mechanism != nil {
		opts = append(opts, kgo.SASL(mechanism))
	}
	if c.cert == "" && c.pem.cert == "" {
		c.noteIdle(flags, "without --tls-cert", "tls-key")
	}
	if mechanism != nil && mechanism.Name() == config.OAuthBearer {
		c.noteIdle(flags, "with a token", "user", "password-file")
	} else {
		c.noteIdle(flags, "with another mechanism than OAUTHBEARER", "token-file")
	}
	if c.usesKerberos() {
		c.noteIdle(flags, "with Kerberos", "password-file")
	} else {
		c.noteIdle(flags, "with another mechanism than GSSAPI", "keytab")
	}
	return opts, dial, nil
}

// noteIdle is like [input.NoEffect], but reports each flag only once, even if the command opens
// several clients.
func (c *Flags) noteIdle(flags *pflag.FlagSet, when string, names ...string) {
	for _, name := range names {
		if !flags.Changed(name) {
			continue
		}
		if _, noted := c.idle.Swap(name, true); !noted {
			output.Note(c.cmd, "--%s: no effect %s", name, when)
		}
	}
}

func (s *security) usesTLS() bool { return s.tls || s.ca != "" || s.cert != "" }

func (s *security) usesKerberos() bool {
	if s.Mechanism != "" {
		return strings.EqualFold(s.Mechanism, config.GSSAPI)
	}
	// GSSAPI is the default of Kafka's clients, so their properties often name only the service.
	other := s.User+os.Getenv(EnvUser)+s.passwordFile+s.tokenFile != "" || s.token != nil
	return s.kerberos.Keytab != "" || s.kerberos.Service != "" && !other
}

func (s *security) tlsConfig() (*tls.Config, error) {
	conf := login.NewTLS(s.anyName)
	if s.ca != "" || s.pem.ca != "" {
		pem, err := pemText("--tls-ca", s.ca, s.pem.ca)
		if err != nil {
			return nil, err
		}
		conf.RootCAs = x509.NewCertPool()
		if !conf.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("--tls-ca: %s contains no PEM certificate", s.ca)
		}
	}
	if s.cert == "" && s.pem.cert == "" {
		return conf, nil
	}
	cert, err := pemText("--tls-cert", s.cert, s.pem.cert)
	if err != nil {
		return nil, err
	}
	key := cert
	if s.key != "" || s.pem.key != "" {
		if key, err = pemText("--tls-key", s.key, s.pem.key); err != nil {
			return nil, err
		}
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return nil, fmt.Errorf("--tls-cert: %w", err)
	}
	conf.Certificates = []tls.Certificate{pair}
	return conf, nil
}

// pemText returns the contents of a file, or text if no file is given.
func pemText(flag, file, text string) ([]byte, error) {
	if file == "" {
		return []byte(text), nil
	}
	pem, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", flag, err)
	}
	if keystore.Is(pem) {
		return nil, fmt.Errorf("%s: %s is not PEM: name a JKS or PKCS #12 store and its password in --command-config", flag, file)
	}
	if pem, err = textfile.Decode(pem); err != nil {
		return nil, fmt.Errorf("%s: %s: %w", flag, file, err)
	}
	return pem, nil
}

// Login returns the SASL mechanism, nil without authentication.
func (s *security) Login() (sasl.Mechanism, error) {
	if s.loginUsed != nil {
		s.loginUsed()
	}
	s.User = cmp.Or(s.User, os.Getenv(EnvUser))
	if s.usesKerberos() {
		l := s.kerberos
		l.Principal = cmp.Or(s.User, l.Principal)
		return l.Mechanism()
	}
	mechanism := strings.ToUpper(s.Mechanism)
	hasToken := s.tokenFile != "" || s.token != nil
	if mechanism == "" && hasToken {
		mechanism = config.OAuthBearer
	}
	if mechanism == config.OAuthBearer {
		if !hasToken {
			return nil, errors.New("OAUTHBEARER needs --token-file")
		}
		return login.WithToken(s.readToken), nil
	}
	if login.WithPassword(mechanism, "", "", false) == nil {
		return nil, fmt.Errorf("--sasl-mechanism %s: want PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or GSSAPI", s.Mechanism)
	}
	if s.User == "" {
		if mechanism != "" || s.passwordFile != "" {
			return nil, errors.New("authentication needs --user or " + EnvUser + "; quota set and quota delete need the variable, because their --user selects the quota")
		}
		return nil, nil
	}
	if err := s.readPassword(); err != nil {
		return nil, err
	}
	return login.WithPassword(mechanism, s.User, s.Password, s.delegated), nil
}

// readPassword reads the password once, because standard input has it only once.
func (s *security) readPassword() error {
	switch {
	case s.passwordFile == "-":
		line, err := passwordLine(os.Stdin)
		if err != nil {
			return fmt.Errorf("--password-file -: %w", err)
		}
		s.Password, s.passwordFile = line, ""
	case s.passwordFile != "":
		f, err := os.Open(s.passwordFile)
		if err != nil {
			return fmt.Errorf("--password-file: %w", err)
		}
		defer func() { _ = f.Close() }()
		if s.Password, err = passwordLine(f); err != nil {
			return fmt.Errorf("--password-file %s: %w", s.passwordFile, err)
		}
	case s.Password == "":
		s.Password = os.Getenv(EnvPassword)
	}
	if s.Password == "" {
		return fmt.Errorf("user %s has no password: set --password-file or %s", s.User, EnvPassword)
	}
	return nil
}

// passwordLine reads up to the end of the first line and leaves the rest, which may be records.
func passwordLine(r io.Reader) (string, error) {
	var line []byte
	for next := make([]byte, 1); ; {
		n, err := r.Read(next)
		if n == 1 && next[0] != '\n' {
			line = append(line, next[0])
			continue
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return "", err
		}
		if n == 1 || err != nil {
			return strings.TrimSuffix(string(line), "\r"), nil
		}
	}
}

// readToken returns the current token: another program may replace the file before the token
// expires.
func (s *security) readToken(ctx context.Context) (oauth.Auth, error) {
	if s.tokenFile == "" {
		token, err := s.token(ctx)
		return oauth.Auth{Token: token}, err
	}
	text, err := os.ReadFile(s.tokenFile)
	if err != nil {
		return oauth.Auth{}, fmt.Errorf("--token-file: %w", err)
	}
	return oauth.Auth{Token: strings.TrimSpace(string(text))}, nil
}

// Principal returns the principal of a command that has connected; "" with a certificate, a ticket
// or a token, whose principal the nodes derive.
func (s *security) Principal() string {
	switch {
	case s.tokenFile != "" || s.token != nil || s.delegated || s.usesKerberos():
		return ""
	case s.User != "":
		return "User:" + s.User
	case s.cert != "" || s.pem.cert != "":
		return ""
	}
	return "User:ANONYMOUS"
}

// readCommandConfig applies the settings of --command-config that no flag overrides, and names the
// settings that have no effect.
func (c *Flags) readCommandConfig(flags *pflag.FlagSet) error {
	file := c.commandConfig()
	if file == "" {
		return nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return fmt.Errorf("--command-config: %w", err)
	}
	settings, err := login.Read(text)
	if err != nil {
		return fmt.Errorf("--command-config %s: %w", file, err)
	}
	if servers := config.SplitBootstrap(settings["bootstrap.servers"]); len(servers) > 0 && !flags.Changed("bootstrap") && os.Getenv(EnvBootstrap) == "" {
		c.Bootstrap, c.fileNamesBrokers = servers, true
	}
	if err := errors.Join(c.takeFetchWait(settings), c.apply(settings)); err != nil {
		return fmt.Errorf("--command-config %s: %w", file, err)
	}
	if len(c.ignored) > 0 && !c.noted {
		c.noted = true
		output.Note(c.cmd, "--command-config %s: ignored: %s", file, strings.Join(c.ignored, ", "))
	}
	return nil
}

func (c *Flags) commandConfig() string { return cmp.Or(c.CommandConfig, os.Getenv(EnvCommandConfig)) }

// fetchWaitMin is the shortest wait that franz-go accepts.
const fetchWaitMin = 10 * time.Millisecond

// takeFetchWait removes the maximum wait of a fetch from the settings, under librdkafka's name or
// Java's, and keeps it for a command that consumes.
func (c *Flags) takeFetchWait(settings map[string]string) error {
	for _, name := range []string{"fetch.wait.max.ms", "fetch.max.wait.ms"} {
		value, ok := settings[name]
		if !ok || !c.Consumes {
			continue
		}
		ms, err := strconv.ParseUint(value, 10, 31)
		if err != nil {
			return fmt.Errorf("%s=%s: want a number of milliseconds", name, value)
		}
		c.fetchWait = max(time.Duration(ms)*time.Millisecond, fetchWaitMin)
		delete(settings, name)
	}
	return nil
}

// apply applies the settings that no flag has set.
func (s *security) apply(settings map[string]string) error {
	settings, err := s.withStores(settings)
	if err != nil {
		return err
	}
	file, err := login.Parse(settings)
	if err != nil {
		return err
	}
	s.tls, s.anyName, s.ignored = s.tls || file.TLS, file.AnyName, file.Ignored
	if s.usesKerberos() && !file.UsesKerberos() { // the flags replace the file's login
		file.Mechanism, file.User, file.Password, file.TokenFile, file.Issuer = config.GSSAPI, "", "", "", nil
	}
	s.Mechanism, s.ca, s.cert = cmp.Or(s.Mechanism, file.Mechanism), cmp.Or(s.ca, file.CAFile), cmp.Or(s.cert, file.CertFile)
	s.pem.ca, s.pem.cert, s.pem.key = file.CA, file.Cert, file.Key
	file.Kerberos.Keytab = cmp.Or(s.kerberos.Keytab, file.Kerberos.Keytab)
	s.kerberos = file.Kerberos
	if s.User == "" && os.Getenv(EnvUser) == "" {
		s.User, s.Password, s.delegated = file.User, file.Password, file.Delegated
	}
	if s.tokenFile = cmp.Or(s.tokenFile, file.TokenFile); s.tokenFile == "" && file.Issuer != nil {
		s.token = file.Issuer.Token
	}
	return nil
}
