//go:build integration

package connect

import (
	"io"
	"net"
	"slices"
	"testing"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A connection that closes at once is not an error if another broker has responded.
func TestBrokerStopsDuringRequest(t *testing.T) {
	broker := kfake.MustCluster(kfake.NumBrokers(1))
	defer broker.Close()
	addr := broker.ListenAddrs()[0]
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	go func() {
		for i := 0; ; i++ {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			if i%2 == 0 {
				_, _ = conn.Read(make([]byte, 1<<10)) // closing with unread data would reset the connection
				_ = conn.Close()
				continue
			}
			behind, err := net.Dial("tcp", addr)
			if err != nil {
				_ = conn.Close()
				continue
			}
			go func() { _, _ = io.Copy(behind, conn); _ = behind.Close() }()
			go func() { _, _ = io.Copy(conn, behind); _ = conn.Close() }()
		}
	}()
	for _, answered := range []bool{false, true} {
		cmd := &cobra.Command{}
		c := AddFlags(cmd)
		c.answered = answered
		if err := cmd.PersistentFlags().Set("bootstrap", l.Addr().String()); err != nil {
			t.Fatal(err)
		}
		client, err := c.Open()
		if err != nil {
			t.Fatal(err)
		}
		_, err = kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), client)
		client.Close()
		if ok := err == nil; ok != answered {
			t.Errorf("after a response: %v: %v", answered, err)
		}
	}
}

// Without --bootstrap, a cluster of `chronik dev` is found even if its first node is down. With
// --bootstrap, only the given brokers are used.
func TestSeeds(t *testing.T) {
	dead, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	live, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = live.Close() }()
	_ = dead.Close()
	usual := nearBootstrap
	defer func() { nearBootstrap = usual }()
	nearBootstrap = []string{dead.Addr().String(), live.Addr().String(), dead.Addr().String()}

	seeds := func(args ...string) (found []string) {
		cmd := &cobra.Command{Use: "x"}
		c := AddFlags(cmd)
		cmd.AddCommand(&cobra.Command{Use: "y", RunE: func(*cobra.Command, []string) error { found = c.seeds(); return nil }})
		cmd.SetArgs(append([]string{"y"}, args...))
		if err := cmd.Execute(); err != nil {
			t.Fatal(err)
		}
		return found
	}
	t.Setenv(EnvBootstrap, "")
	if got := seeds(); !slices.Equal(got, nearBootstrap[1:2]) {
		t.Errorf("asks %v", got)
	}
	if got := seeds("-b", DefaultBootstrap); !slices.Equal(got, []string{DefaultBootstrap}) {
		t.Errorf("--bootstrap %s: seeds %v", DefaultBootstrap, got)
	}
	_ = live.Close()
	if got := seeds(); !slices.Equal(got, []string{DefaultBootstrap}) {
		t.Errorf("without a broker: seeds %v", got)
	}
	t.Setenv(EnvBootstrap, "there:1,here:2")
	if got := seeds(); !slices.Equal(got, []string{"there:1", "here:2"}) {
		t.Errorf("asks %v", got)
	}
}
