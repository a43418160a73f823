package peer

import (
	"net"
	"syscall"
	"testing"
	"time"
)

// BenchmarkFrames sends frames of 1 MB over a data connection, without and with TLS. cpu-ms/GB is
// the processor time of both nodes.
func BenchmarkFrames(b *testing.B) {
	for _, name := range []string{"plaintext", "TLS"} {
		b.Run(name, func(b *testing.B) {
			var options [2]*TLS
			if name == "TLS" {
				d := authority(b, clusterName)
				for i := range options {
					options[i] = withFiles(b, d.NodeFiles(int32(i+1)), true)
				}
			}
			nw := network{Listen: net.Listen}
			x, y := nw.newNode(b, 1, func(o *Options) { o.TLS = options[0] }), nw.newNode(b, 2, func(o *Options) { o.TLS = options[1] })
			received := make(chan struct{}, 1)
			y.OnData(func(c *Conn) {
				for {
					f, err := c.ReadFrame()
					if err != nil {
						return
					}
					if f.Type == 2 {
						received <- struct{}{}
					}
				}
			})
			connect(b, x, y)
			c, err := x.DialData(b.Context(), 2, Hot)
			if err != nil {
				b.Fatal(err)
			}
			defer c.Close()
			body := make([]byte, 1_000_000)
			b.SetBytes(int64(len(body)))
			before := processorTime(b)
			for i := range b.N {
				typ := byte(1)
				if i == b.N-1 {
					typ = 2
				}
				c.EndFrame(append(c.BeginFrame(typ), body...))
				if err := c.Flush(); err != nil {
					b.Fatal(err)
				}
			}
			<-received
			b.ReportMetric(float64((processorTime(b)-before).Milliseconds())/float64(b.N)*1000, "cpu-ms/GB")
		})
	}
}

func processorTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
