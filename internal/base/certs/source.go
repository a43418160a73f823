package certs

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/keystore"
	"chronik/internal/base/textfile"
)

// Files are PEM files, or stores in the formats JKS and PKCS #12.
type Files struct {
	Cert string // the certificate, then intermediate certificates
	Key  string // the certificate's private key
	CA   string // authorities whose certificates are accepted from the remote side; may be empty

	Passwords keystore.Passwords
}

// Loaded is the content of Files. It does not change.
type Loaded struct {
	Certificate tls.Certificate // its field Leaf is always set
	Authorities *x509.CertPool  // nil if Files.CA is empty
	Expires     time.Time       // when the certificate, or an authority above it, expires

	chain    []*x509.Certificate // the parsed chain of Certificate
	expiring *x509.Certificate   // the certificate that expires at Expires
	skipped  []error             // why certificates in Files.CA are not among the Authorities
}

// Options of a [Source].
type Options struct {
	Use   string // what the certificate is for, in log lines and metrics: "cluster" or "clients"
	Files Files
	// Check returns an error if the loaded files cannot be used; may be nil.
	Check  func(l *Loaded, now time.Time) error
	Clock  clock.Clock
	Logger *slog.Logger
}

// Source has the current content of certificate files.
type Source struct {
	opts    Options
	current atomic.Pointer[Loaded]

	mu struct {
		sync.Mutex
		used    [sha256.Size]byte // digest of the files in current
		invalid [sha256.Size]byte // digest of the changed files that last failed to load
		checks  int               // refreshes since the files became invalid
		warned  time.Time         // when the expiry was logged last
	}
}

// Open loads the files. The caller calls [Source.Refresh] regularly.
func Open(o Options) (*Source, error) {
	o.Clock = cmp.Or[clock.Clock](o.Clock, clock.System{})
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	s := &Source{opts: o}
	loaded, digest, err := s.load()
	if err != nil {
		return nil, err
	}
	s.current.Store(loaded)
	s.mu.used = digest
	WarnSkipped(o.Logger, o.Files.CA, loaded.skipped)
	s.warnLocked(loaded)
	return s, nil
}

// Current returns the content to use for a new connection.
func (s *Source) Current() *Loaded { return s.current.Load() }

// Use returns the purpose of the certificate.
func (s *Source) Use() string { return s.opts.Use }

// RefreshInterval is a good interval between two calls of Refresh.
const RefreshInterval = 2 * time.Second

// Refresh reads the files and reports whether it has replaced the content. If changed files cannot
// be used, the previous content stays, and an error is logged at the second call: at the first
// call, only some of the files may have been replaced. Refresh also warns before the certificate
// expires.
func (s *Source) Refresh() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer func() { s.warnLocked(s.Current()) }()
	loaded, digest, err := s.load()
	switch {
	case err != nil:
		if digest != s.mu.invalid {
			s.mu.invalid, s.mu.checks = digest, 0
		}
		if s.mu.checks++; s.mu.checks == 2 {
			s.opts.Logger.Error("changed certificate files cannot be used; the previous ones stay in use", "use", s.opts.Use, "error", err)
		}
		return false
	case digest == s.mu.used:
		s.mu.checks = 0
		return false
	}
	s.useLocked(loaded, digest)
	return true
}

// Reload is like Refresh, but returns why the files cannot be used. With validateOnly, it replaces
// nothing.
func (s *Source) Reload(validateOnly bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	loaded, digest, err := s.load()
	if err == nil && !validateOnly && digest != s.mu.used {
		s.useLocked(loaded, digest)
	}
	return err
}

func (s *Source) useLocked(loaded *Loaded, digest [sha256.Size]byte) {
	s.mu.used = digest
	s.mu.checks = 0
	s.current.Store(loaded)
	s.opts.Logger.Info("certificate reloaded", "use", s.opts.Use, "file", s.opts.Files.Cert, "expires", loaded.Expires)
	WarnSkipped(s.opts.Logger, s.opts.Files.CA, loaded.skipped)
}

// checkSuccessor refuses to replace a valid certificate by one that has expired or is not valid
// yet. The latter is taken by the first Refresh after its time has come.
func (s *Source) checkSuccessor(next *Loaded) error {
	current := s.Current()
	now := s.opts.Clock.Now()
	if current == nil || current.checkTime(now) != nil || slices.EqualFunc(current.chain, next.chain, (*x509.Certificate).Equal) {
		return nil
	}
	if err := next.checkTime(now); err != nil {
		return fmt.Errorf("%s: %w", s.opts.Files.Cert, err)
	}
	return nil
}

func (l *Loaded) checkTime(now time.Time) error {
	switch leaf := l.chain[0]; {
	case now.After(l.Expires):
		return fmt.Errorf("%s, expired at %s", Describe(l.expiring), l.Expires.Format(time.RFC3339))
	case now.Before(leaf.NotBefore):
		return fmt.Errorf("%s, is not valid before %s", Describe(leaf), leaf.NotBefore.Format(time.RFC3339))
	}
	return nil
}

// load reads the files. The digest covers their content, and the error if a file could not be read.
func (s *Source) load() (*Loaded, [sha256.Size]byte, error) {
	var text [3][]byte
	var errs [3]error
	hash := sha256.New()
	for i, name := range []string{s.opts.Files.Cert, s.opts.Files.Key, s.opts.Files.CA} {
		if name == "" {
			continue
		}
		text[i], errs[i] = readFile(name)
		_, _ = fmt.Fprintf(hash, "%d %v\n", len(text[i]), errs[i])
		_, _ = hash.Write(text[i])
	}
	digest := [sha256.Size]byte(hash.Sum(nil))
	if err := errors.Join(errs[:]...); err != nil {
		return nil, digest, err
	}
	if digest == s.mu.used && s.current.Load() != nil {
		return s.current.Load(), digest, nil
	}
	loaded, err := s.parse(text[0], text[1], text[2])
	if err == nil && s.opts.Check != nil {
		err = s.opts.Check(loaded, s.opts.Clock.Now())
	}
	if err == nil {
		err = s.checkSuccessor(loaded)
	}
	return loaded, digest, err
}

// keyPEM returns the content of the file Cert or Key as PEM.
func (f *Files) keyPEM(name string, data []byte) (text []byte, err error) {
	if keystore.Is(data) {
		text, err = keystore.Key(data, f.Passwords)
	} else {
		text, err = textfile.Decode(data)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return text, nil
}

func (s *Source) parse(cert, key, ca []byte) (_ *Loaded, err error) {
	files := &s.opts.Files
	if cert, err = files.keyPEM(files.Cert, cert); err != nil {
		return nil, err
	}
	if files.Key == files.Cert {
		key = cert // opening a store takes milliseconds by design
	} else if key, err = files.keyPEM(files.Key, key); err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil && bytes.Contains(key, []byte("ENCRYPTED")) {
		err = errors.New("encrypted PEM keys are not supported: decrypt the key with openssl pkey, or use a PKCS #12 file")
	}
	if err != nil {
		return nil, fmt.Errorf("load certificate %s and key %s: %w", files.Cert, files.Key, err)
	}
	l := &Loaded{Certificate: pair}
	for _, der := range pair.Certificate {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("load %s: %w", files.Cert, err)
		}
		l.chain = append(l.chain, c)
	}
	issuers := l.chain[1:]
	if files.CA != "" {
		trust, err := parseTrust(files.CA, ca, files.Passwords)
		if err != nil {
			return nil, err
		}
		l.Authorities = trust.Pool
		l.skipped = trust.Skipped
		issuers = slices.Concat(issuers, trust.list)
	}
	l.expiring = FirstToExpire(l.chain[0], issuers)
	l.Expires = l.expiring.NotAfter
	return l, nil
}

const (
	expiryNotice = 30 * 24 * time.Hour // how long before the certificate expires the warnings begin
	expiryRepeat = 24 * time.Hour      // time between two warnings
)

// ExpiresSoon reports whether it is time to replace the certificate. For short-lived certificates,
// which are renewed automatically, that is when a quarter of the lifetime is left.
func (l *Loaded) ExpiresSoon(now time.Time) bool {
	return l.Expires.Sub(now) <= min(expiryNotice, l.Expires.Sub(l.expiring.NotBefore)/4)
}

// warnLocked logs that the certificate has expired or will soon.
func (s *Source) warnLocked(l *Loaded) {
	now := s.opts.Clock.Now()
	left := l.Expires.Sub(now)
	if !l.ExpiresSoon(now) || now.Sub(s.mu.warned) < expiryRepeat {
		return
	}
	s.mu.warned = now
	attributes := []any{"use", s.opts.Use, "file", s.opts.Files.Cert, "expires", l.Expires}
	if l.expiring != l.chain[0] {
		attributes = append(attributes, "authority", l.expiring.Subject.String())
	}
	if left <= 0 {
		s.opts.Logger.Error("the certificate has expired: new connections fail; replace the file, no restart is needed", attributes...)
		return
	}
	s.opts.Logger.Warn("the certificate expires soon; replace the file, no restart is needed", attributes...)
}

// pemMax is the largest PEM file or store, in bytes.
const pemMax = 4 << 20

// ReadPEM returns the text of a PEM file, in any encoding that package textfile supports.
func ReadPEM(name string) ([]byte, error) {
	text, err := readFile(name)
	if err != nil {
		return nil, err
	}
	if text, err = textfile.Decode(text); err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return text, nil
}

func readFile(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	text, err := io.ReadAll(io.LimitReader(f, pemMax+1))
	if err == nil && len(text) > pemMax {
		err = fmt.Errorf("more than %d bytes", pemMax)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return text, nil
}

// FirstToExpire returns the certificate that expires first in c's chain: c itself, or one of its
// authorities among issuers. If there are several chains, as after the renewal or cross-signing of
// an authority, the chain that lasts longest counts.
func FirstToExpire(c *x509.Certificate, issuers []*x509.Certificate) *x509.Certificate {
	if bytes.Equal(c.RawIssuer, c.RawSubject) && c.CheckSignatureFrom(c) == nil {
		return c
	}
	var signers, others []*x509.Certificate // the recursion gets only others, so that no chain repeats a certificate
	for _, issuer := range issuers {
		if bytes.Equal(issuer.RawSubject, c.RawIssuer) && c.CheckSignatureFrom(issuer) == nil {
			signers = append(signers, issuer)
		} else {
			others = append(others, issuer)
		}
	}
	if len(signers) == 0 {
		return c
	}
	for i, signer := range signers {
		signers[i] = FirstToExpire(signer, others)
	}
	last := slices.MaxFunc(signers, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
	if last.NotAfter.Before(c.NotAfter) {
		return last
	}
	return c
}
