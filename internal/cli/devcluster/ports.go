package devcluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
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
