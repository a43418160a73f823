package devcluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
)

// Free ports are below the range that kernels use for outgoing connections (from 32768 on Linux,
// from 49152 on others). Otherwise a connection could take the port of a node that is not running.
const (
	freeFrom = 10_000
	freeTo   = 32_000
	freeTry  = 1000 // attempts
)

// FreeAddresses returns n unused addresses of 127.0.0.1. Until this process ends, no call in any
// process returns them again: their nodes may not listen yet, or restart.
func FreeAddresses(n int) ([]string, error) {
	addrs := make([]string, n)
	for i := range addrs {
		addr, err := reserve()
		if err != nil {
			return nil, err
		}
		addrs[i] = addr
	}
	return addrs, nil
}

// reserved are UDP sockets on the ports of the returned addresses, which mark them as taken. Nodes
// use TCP.
var reserved struct {
	sync.Mutex
	sockets []net.PacketConn
}

// reserve returns an address that nothing uses.
func reserve() (string, error) {
	for try := 0; ; try++ {
		addr := net.JoinHostPort(host, strconv.Itoa(freeFrom+rand.IntN(freeTo-freeFrom)))
		mark, err := net.ListenPacket("udp", addr)
		if err == nil {
			var l net.Listener
			if l, err = net.Listen("tcp", addr); err == nil {
				_ = l.Close()
				reserved.Lock()
				defer reserved.Unlock()
				reserved.sockets = append(reserved.sockets, mark)
				return addr, nil
			}
			_ = mark.Close()
		}
		if !errors.Is(err, syscall.EADDRINUSE) || try == freeTry {
			return "", fmt.Errorf("pick a free port of %s: %w", host, err)
		}
	}
}

// Claim returns a port if it is free and no other cluster has claimed it, and otherwise 0. The
// claim is the UDP port of the same number: the TCP port is free until a node has started, and
// again whenever that node is down.
func Claim(port int) (claimed int, release func()) {
	addr := fmt.Sprintf("%s:%d", host, port)
	claim, err := net.ListenPacket("udp", addr)
	if err != nil {
		return 0, func() {}
	}
	release = func() { _ = claim.Close() }
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return 0, release
	}
	_ = l.Close()
	return port, release
}

// placeSchemas sets the URLs of the nodes' schema registries.
func (p *Plan) placeSchemas(all []Node) error {
	off := slices.ContainsFunc(p.Set, func(s string) bool {
		key, value, _ := strings.Cut(s, "=")
		return strings.TrimSpace(key) == "schemas" && isOff(value)
	})
	if p.Schemas == nil || off {
		return nil
	}
	var taken []string
	for _, n := range all {
		taken = append(taken, n.Kafka, n.Cluster, n.HTTP)
	}
	free, err := FreeAddresses(len(all) + len(taken))
	if err != nil {
		return err
	}
	free = slices.DeleteFunc(free, func(addr string) bool { return slices.Contains(taken, addr) })
	scheme := "http://"
	if strings.Contains(p.Scheme, "tls") {
		scheme = "https://"
	}
	for i := range all {
		switch port := p.Schemas(all[i].ID); {
		case port < 0 || port > 65535:
			return fmt.Errorf("port %d of the schema registry: want 0 for free ports, or 1 to 65535", port)
		case port > 0:
			free[i] = fmt.Sprintf("%s:%d", host, port)
		}
		all[i].Schemas = scheme + free[i]
	}
	return nil
}

func isOff(value string) bool {
	return slices.Contains([]string{"none", "false"}, strings.TrimSpace(value))
}
