//go:build integration

package start

import (
	"fmt"
	"log/slog"
	"net"
	"testing"
)

func TestLocalhostHasBothAddresses(t *testing.T) {
	other, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		t.Skip("no IPv6:", err)
	}
	defer func() { _ = other.Close() }()
	taken := fmt.Sprint("localhost:", other.Addr().(*net.TCPAddr).Port)
	for _, row := range []struct {
		address   string
		dev, both bool
	}{{"localhost:0", false, true}, {"127.0.0.1:0", true, true}, {"127.0.0.1:0", false, false}, {taken, false, false}} {
		l, err := listenOnLocalhost(configOf(t, "kafka="+row.address), row.dev,
			slog.New(slog.DiscardHandler))("tcp", row.address)
		if err != nil {
			t.Fatalf("%+v: %v", row, err)
		}
		hosts := []string{"127.0.0.1"}
		if _, both := l.(*merged); both != row.both {
			t.Errorf("%+v: both addresses: %v", row, both)
		} else if both {
			hosts = append(hosts, "[::1]")
		}
		for _, host := range hosts {
			client, err := net.Dial("tcp", fmt.Sprint(host, ":", l.Addr().(*net.TCPAddr).Port))
			if err != nil {
				t.Fatal(err)
			}
			server, err := l.Accept()
			if err != nil || server.RemoteAddr().String() != client.LocalAddr().String() {
				t.Fatalf("%+v: accept from %s: %v", row, host, err)
			}
			_, _ = client.Close(), server.Close()
		}
		if err := l.Close(); err != nil {
			t.Error(err)
		}
		if _, err := l.Accept(); err == nil {
			t.Errorf("%+v: a closed listener accepts", row)
		}
	}
}
