package certs

import (
	"bytes"
	"crypto/x509"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const testName NodeName = "node-{id}.test.internal"

// cluster creates an authority and the certificates of three nodes.
func cluster(t *testing.T) (Directory, *Authority) {
	t.Helper()
	d := Directory(t.TempDir())
	a, err := d.CreateAuthority("test", time.Now(), AuthorityLifetime, false)
	if err != nil {
		t.Fatal(err)
	}
	for id := range int32(3) {
		if err := d.IssueNode(a, id+1, testName, []string{"localhost", "10.0.0.1"}, time.Now(), Lifetime, false); err != nil {
			t.Fatal(err)
		}
	}
	return d, a
}

func copyFile(t *testing.T, to, from string) {
	t.Helper()
	text, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(to, text, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestReplacedFiles(t *testing.T) {
	d, a := cluster(t)
	var log bytes.Buffer
	s, err := Open(Options{Use: "cluster", Files: d.NodeFiles(1), Check: testName.CheckNode(1), Logger: slog.New(slog.NewTextHandler(&log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	first := s.Current()
	keeps := func(reason string) {
		t.Helper()
		for range 5 {
			if s.Refresh() || s.Current() != first {
				t.Fatalf("content replaced; want: %s", reason)
			}
		}
		if n := strings.Count(log.String(), "level=ERROR"); reason != "" && (n != 1 || !strings.Contains(log.String(), reason)) || reason == "" && n != 0 {
			t.Errorf("want one error with %q:\n%s", reason, log.String())
		}
		log.Reset()
	}
	keeps("")
	files := d.NodeFiles(1)
	copyFile(t, files.Cert, d.NodeFiles(2).Cert)
	keeps("private key does not match public key")
	copyFile(t, files.Key, d.NodeFiles(2).Key)
	keeps("does not have the name of node 1, node-1.test.internal")
	if err := os.Remove(files.Cert); err != nil {
		t.Fatal(err)
	}
	keeps("no such file")
	if err := os.WriteFile(files.Cert, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	keeps("failed to find any PEM data")

	other := Directory(t.TempDir())
	stranger, err := other.CreateAuthority("other", time.Now(), AuthorityLifetime, false)
	if err != nil {
		t.Fatal(err)
	}
	if err := d.IssueNode(stranger, 1, testName, []string{"localhost"}, time.Now(), Lifetime, true); err != nil {
		t.Fatal(err)
	}
	copyFile(t, files.CA, d.NodeFiles(2).CA)
	keeps("other nodes would refuse this node's certificate")

	if err := d.IssueNode(a, 1, testName, nil, time.Now(), Lifetime, true); err != nil {
		t.Fatal(err)
	}
	if !s.Refresh() || s.Current() == first || s.Refresh() {
		t.Error("valid content not replaced once")
	}
}

// Nodes accept each other while their authority is replaced, in the order that `chronik cert`
// describes.
func TestNewAuthority(t *testing.T) {
	d, _ := cluster(t)
	load := func(id int32) *Loaded {
		t.Helper()
		s, err := Open(Options{Files: d.NodeFiles(id), Check: testName.CheckNode(id)})
		if err != nil {
			t.Fatal(err)
		}
		return s.Current()
	}
	accepts := func(a, b *Loaded) bool { return a.Verify(b.chain, x509.ExtKeyUsageServerAuth, time.Now()) == nil }
	before := load(1)
	a, err := d.CreateAuthority("test", time.Now(), AuthorityLifetime, true)
	if err != nil {
		t.Fatal(err)
	}
	both := load(1)
	if !accepts(before, both) || !accepts(both, before) {
		t.Error("the new authority is not accepted beside the old one")
	}
	if err := d.IssueNode(a, 2, testName, nil, time.Now(), Lifetime, true); err != nil {
		t.Fatal(err)
	}
	renewed := load(2)
	if !accepts(both, renewed) || !accepts(renewed, both) || accepts(before, renewed) {
		t.Error("a certificate of the new authority must be accepted exactly by nodes that know it")
	}
	if names := Names(renewed.chain[0]); !slices.Equal(names, []string{"node-2.test.internal", "localhost", "10.0.0.1"}) {
		t.Errorf("names after the renewal: %q", names)
	}
}

func TestExpiryIsAnnounced(t *testing.T) {
	for _, c := range []struct {
		lifetime time.Duration
		notice   time.Duration
	}{{Lifetime, expiryNotice}, {24 * time.Hour, 6 * time.Hour}} {
		synctest.Test(t, func(t *testing.T) {
			d := Directory(t.TempDir())
			a, err := d.CreateAuthority("test", time.Now(), AuthorityLifetime, false)
			if err != nil {
				t.Fatal(err)
			}
			if err := d.IssueNode(a, 1, testName, nil, time.Now(), c.lifetime, false); err != nil {
				t.Fatal(err)
			}
			var log bytes.Buffer
			s, err := Open(Options{Files: d.NodeFiles(1), Check: testName.CheckNode(1), Logger: slog.New(slog.NewTextHandler(&log, nil))})
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(c.lifetime - c.notice - time.Hour)
			s.Refresh()
			if log.Len() > 0 {
				t.Errorf("announced too early: %s", log.String())
			}
			time.Sleep(2 * time.Hour)
			for range 100 {
				s.Refresh()
			}
			if strings.Count(log.String(), "expires soon") != 1 {
				t.Errorf("want one warning:\n%s", log.String())
			}
			time.Sleep(c.notice + expiryRepeat)
			s.Refresh()
			if !strings.Contains(log.String(), "has expired") {
				t.Errorf("expiry not reported:\n%s", log.String())
			}
			if _, err := Open(Options{Files: d.NodeFiles(1), Check: testName.CheckNode(1)}); err != nil {
				t.Errorf("a node with an expired certificate must start, so that only the file has to be replaced: %v", err)
			}
		})
	}
}

func TestNodeNames(t *testing.T) {
	_, a := cluster(t)
	for _, c := range []struct {
		name  NodeName
		hosts []string
		nodes []int32
	}{
		{"node-{id}.test.internal", []string{"node-3.test.internal"}, []int32{3}},
		{"node-{id}.test.internal", []string{"NODE-3.Test.internal", "node-0.test.internal"}, []int32{3, 0}},
		{"node-{id}.test.internal", []string{"*.test.internal", "node-03.test.internal", "node-3.other.internal", "node-.test.internal", "node--1.test.internal",
			"node-3.test.internal.other", "x.node-3.test.internal", "node-99999999999.test.internal", "10.0.0.3"}, nil},
		{"spiffe://example.org/chronik/{id}", []string{"spiffe://example.org/chronik/12", "spiffe://example.org/chronik/+1"}, []int32{12}},
		{"spiffe://example.org/chronik/{id}", []string{"spiffe://example.com/chronik/12", "spiffe://EXAMPLE.org/Chronik/12"}, nil},
		{"urn:chronik:{id}", []string{"urn:chronik:7", "7"}, []int32{7}},
		{"{id}.a", []string{"a", "1.a"}, []int32{1}},
	} {
		if err := c.name.Check(); err != nil {
			t.Error(err)
		}
		pair, err := a.Issue(Request{Hosts: c.hosts, Lifetime: Lifetime}, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		chain, err := ParseChain(pair.Cert)
		if err != nil {
			t.Fatal(err)
		}
		if got := c.name.Nodes(chain[0]); !slices.Equal(got, c.nodes) {
			t.Errorf("%s: %q names %v, want %v", c.name, c.hosts, got, c.nodes)
		}
	}
	for _, name := range []NodeName{"", "node", "{id}-{id}", "node {id}", "nöde-{id}", "node-{id}..x"} {
		if name.Check() == nil {
			t.Errorf("%q accepted", name)
		}
	}
}

func TestFilesAreNotReplacedSilently(t *testing.T) {
	d, a := cluster(t)
	before, err := os.ReadFile(d.NodeFiles(1).Key)
	if err != nil {
		t.Fatal(err)
	}
	var exists *ExistsError
	if _, err := d.CreateAuthority("test", time.Now(), Lifetime, false); !errors.As(err, &exists) {
		t.Errorf("second authority: %v", err)
	}
	if err := os.Remove(d.NodeFiles(2).Key); err != nil {
		t.Fatal(err)
	}
	for id := range int32(2) {
		if err := d.IssueNode(a, id+1, testName, nil, time.Now(), Lifetime, false); !errors.As(err, &exists) {
			t.Errorf("second certificate: %v", err)
		}
	}
	if after, _ := os.ReadFile(d.NodeFiles(1).Key); !bytes.Equal(before, after) {
		t.Error("key replaced")
	}
	if err := d.IssueClient(a, "alice", time.Now(), Lifetime, false); err != nil {
		t.Fatal(err)
	}
	files := 0
	err = filepath.WalkDir(string(d), func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		files++
		info, err := e.Info()
		if secret := filepath.Ext(path) != ".crt"; err == nil && secret != (info.Mode().Perm() == 0o600) {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
		return err
	})
	if err != nil || files != 2+3*3-1+4 {
		t.Errorf("%d files, %v", files, err)
	}
}

func TestInvalidRequests(t *testing.T) {
	d, a := cluster(t)
	for _, host := range []string{"", "host:9092", "a b", "0.0.0.0", "fe80::1%eth0", "a..b", strings.Repeat("a", 64), "http://[::1"} {
		if _, err := a.Issue(Request{Hosts: []string{host}, Lifetime: Lifetime}, time.Now()); err == nil {
			t.Errorf("host %q accepted", host)
		}
	}
	for _, name := range []string{"", "../a", "a\nb", strings.Repeat("a", 65)} {
		if err := d.IssueClient(a, name, time.Now(), Lifetime, false); err == nil {
			t.Errorf("client %q accepted", name)
		}
	}
	if _, err := a.Issue(Request{Lifetime: Lifetime}, time.Now().Add(2*AuthorityLifetime)); err == nil {
		t.Error("an expired authority issues certificates")
	}
}
