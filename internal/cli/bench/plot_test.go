package bench

import (
	"encoding/xml"
	"io"
	"strings"
	"testing"
	"time"
)

func TestPlot(t *testing.T) {
	report := func(rate float64, p99 time.Duration) *Report { return &Report{RequestsPerSecond: rate, P99: p99} }
	o := &SuiteOptions{Peer: "x", PeerName: "A & <B>"}
	r := row{name: "16 connections / " + o.PeerName, figure: rate, unit: "req/s"}
	if !r.compares(o) || (&row{name: "16 connections"}).compares(o) {
		t.Fatal("compares does not find the rows of the peer")
	}
	b := newBar(o, r, []*Report{report(1000, time.Millisecond), report(20_000, 2*time.Millisecond), report(30_000, 3*time.Millisecond)},
		[]*Report{report(10_000, 4*time.Millisecond)})
	svg := string(plot(o, []bar{b}))
	for _, want := range []string{"A &amp; &lt;B&gt;", ">16 connections<", ">20,000 req/s<", ">10,000 req/s<", `width="230" height="13" fill="#2f6f9f"`, `width="115" height="13" fill="#c9a227"`} {
		if !strings.Contains(svg, want) {
			t.Errorf("the plot lacks %s:\n%s", want, svg)
		}
	}
	for d := xml.NewDecoder(strings.NewReader(svg)); ; {
		if _, err := d.Token(); err == io.EOF {
			break
		} else if err != nil {
			t.Fatal(err)
		}
	}
}
