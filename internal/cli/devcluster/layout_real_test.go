//go:build integration

package devcluster

import (
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/base/vfs"
)

func TestFreePorts(t *testing.T) {
	all, err := Lay(Plan{Dir: t.TempDir(), Nodes: 3})
	if err != nil {
		t.Fatal(err)
	}
	var seen []string
	for _, n := range all {
		for _, addr := range []string{n.Kafka, n.Cluster, n.HTTP} {
			if _, port, err := config.SplitHostPort(addr); err != nil || port == 0 || slices.Contains(seen, addr) {
				t.Errorf("address %q, %v; previous ones: %v", addr, err, seen)
			}
			seen = append(seen, addr)
		}
	}
	if err := CheckPorts(all); err != nil {
		t.Error(err)
	}
	l, err := net.Listen("tcp", all[1].Kafka)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	if err := CheckPorts(all); err == nil || !strings.Contains(err.Error(), all[1].Kafka) || !strings.Contains(err.Error(), "--kafka-port") {
		t.Errorf("error for a port in use: %v", err)
	}
	lock, err := vfs.OS{}.Lock(filepath.Join(all[2].Dir, "lock"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = lock.Close() }()
	if err := os.WriteFile(filepath.Join(all[2].Dir, "chronik.pid"), []byte("4711\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := CheckPorts(all); err == nil || !strings.Contains(err.Error(), "node 3 is already running as process 4711") {
		t.Errorf("error for a running node: %v", err)
	}
}

func TestFreeAddresses(t *testing.T) {
	addrs, err := FreeAddresses(50)
	if err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for _, addr := range addrs {
		l, err := net.Listen("tcp", addr)
		if err != nil || seen[addr] {
			t.Fatalf("%s: %v, returned twice: %v", addr, err, seen[addr])
		}
		defer func() { _ = l.Close() }()
		seen[addr] = true
	}
}

// Addresses are not returned again, even if nothing listens on them. What reserves them is seen by
// all processes.
func TestFreeAddressesAreUnique(t *testing.T) {
	seen := map[string]bool{}
	for range 300 {
		addrs, err := FreeAddresses(3)
		if err != nil {
			t.Fatal(err)
		}
		for _, addr := range addrs {
			if seen[addr] {
				t.Fatalf("%s was returned twice", addr)
			}
			seen[addr] = true
		}
	}
}

func TestClaim(t *testing.T) {
	l, err := net.Listen("tcp", host+":0")
	if err != nil {
		t.Fatal(err)
	}
	port := l.Addr().(*net.TCPAddr).Port
	got, release := Claim(port)
	if release(); got != 0 {
		t.Error("a port in use was claimed")
	}
	_, release = Claim(port)
	defer release()
	_ = l.Close()
	got, again := Claim(port)
	if again(); got != 0 {
		t.Error("a port was claimed twice")
	}
}

func TestRegistryInLayout(t *testing.T) {
	for _, set := range [][]string{nil, {"schemas=none"}} {
		nodes, err := Lay(Plan{Dir: t.TempDir(), Nodes: 2, Set: set, Schemas: func(id int) int { return 8081 * (2 - id) }})
		if err != nil {
			t.Fatal(err)
		}
		text, err := os.ReadFile(nodes[0].ConfigFile())
		on := strings.Contains(string(text), "http://127.0.0.1:8081") && nodes[1].Schemas != ""
		if err != nil || on != (set == nil) || strings.Count(string(text), `"schemas"`) != 1 {
			t.Errorf("with %v: %v\n%s", set, err, text)
		}
	}
}
