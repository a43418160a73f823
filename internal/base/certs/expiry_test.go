package certs

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestExpiryOfChains(t *testing.T) {
	const day = 24 * time.Hour
	now, keys := time.Now().Truncate(time.Second), map[string]*ecdsa.PrivateKey{}
	for _, name := range []string{"old root", "root", "intermediate", "node"} {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		keys[name] = key
	}
	issue := func(name, by string, days time.Duration) Pair {
		template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, NotBefore: now.Add(-100 * day), NotAfter: now.Add(days * day),
			IsCA: name != "node", BasicConstraintsValid: true}
		pair, err := sign(template, &x509.Certificate{Subject: pkix.Name{CommonName: by}}, keys[name], keys[by])
		if err != nil {
			t.Fatal(err)
		}
		return pair
	}
	node := issue("node", "intermediate", 300)
	ending, renewed := issue("intermediate", "root", 5).Cert, issue("intermediate", "root", 400).Cert
	root, crossed, other := issue("root", "root", 200).Cert, issue("root", "old root", -1).Cert, issue("old root", "old root", 1).Cert
	for name, tc := range map[string]struct {
		chain, ca [][]byte
		days      time.Duration
	}{
		"intermediate":                 {chain: [][]byte{ending}, days: 5},
		"with the clients' authority":  {chain: [][]byte{ending}, ca: [][]byte{other}, days: 5},
		"with its own authority":       {chain: [][]byte{ending}, ca: [][]byte{root}, days: 5},
		"renewed intermediate":         {chain: [][]byte{ending, renewed}, days: 300},
		"root":                         {chain: [][]byte{renewed, root}, days: 200},
		"expired cross-signature":      {chain: [][]byte{renewed, crossed}, ca: [][]byte{root}, days: 200},
		"certificate of another chain": {chain: [][]byte{other, renewed}, days: 300},
	} {
		write := func(texts ...[]byte) string {
			if len(texts) == 0 {
				return ""
			}
			path := filepath.Join(t.TempDir(), "file.pem")
			if err := os.WriteFile(path, bytes.Join(texts, nil), 0o600); err != nil {
				t.Fatal(err)
			}
			return path
		}
		var log bytes.Buffer
		files := Files{Cert: write(node.Cert, bytes.Join(tc.chain, nil)), Key: write(node.Key), CA: write(tc.ca...)}
		s, err := Open(Options{Files: files, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		if err != nil {
			t.Fatal(err)
		}
		warned := strings.Contains(log.String(), "expires soon") && strings.Contains(log.String(), "CN=intermediate")
		if left := s.Current().Expires.Sub(now); left != tc.days*day || warned != (tc.days == 5) {
			t.Errorf("%s: expires in %v; log: %s", name, left, &log)
		}
	}
}
