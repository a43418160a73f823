package skew

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

const (
	interval = time.Second
	// retry is the interval until the first comparison has succeeded.
	retry = 100 * time.Millisecond
	// roundMax limits one comparison, and thereby the error of a reading.
	roundMax = wall.Tolerance / 2
)

var readClock = peer.RPC[peer.None, time.Time]{
	Method: peer.ReadClock, Request: peer.Empty, Response: peer.Binary(encodeTime, decodeTime),
}

func encodeTime(t time.Time) []byte {
	return binary.LittleEndian.AppendUint64(nil, uint64(t.UnixMicro()))
}

func decodeTime(b []byte) (time.Time, error) {
	if len(b) < 8 {
		return time.Time{}, fmt.Errorf("a time has 8 bytes, not %d", len(b))
	}
	return time.UnixMicro(int64(binary.LittleEndian.Uint64(b))), nil
}

// Serve makes a node report its own clock. It never reports the agreed time: a wrong clock would
// otherwise vote again through the nodes that have believed it.
func Serve(e peer.Endpoint, own clock.Clock) {
	readClock.Handle(e, func(context.Context, peer.Identity, peer.None) (time.Time, error) {
		return own.Now(), nil
	})
}

// Peers is the part of a [peer.Node] that a Checker uses.
type Peers interface {
	peer.Endpoint
	Status(kafka.BrokerID) (peer.Status, bool)
}

// Checker compares the clocks.
type Checker struct {
	Node   kafka.BrokerID
	Clock  *wall.Clock
	Peers  Peers
	Image  func() *metadata.Image // must have been current at some time since the node's start
	Logger *slog.Logger
}

// Run compares the clocks regularly until ctx ends.
func (c *Checker) Run(ctx context.Context) {
	warned := false
	for clock.Sleep(ctx, c.Clock, c.pause()) {
		if !c.Compare(ctx) {
			continue
		}
		skew := c.Clock.Skew()
		switch {
		case !warned && skew.Abs() > wall.Tolerance:
			warned = true
			c.Logger.Warn("this node's clock disagrees with the other nodes'; synchronize the clocks", "ahead", skew.Round(time.Second))
		case warned && skew.Abs() <= wall.Tolerance/2:
			warned = false
			c.Logger.Info("this node's clock agrees with the other nodes' again")
		}
	}
}

func (c *Checker) pause() time.Duration {
	if c.Clock.Known() {
		return interval
	}
	return retry
}

// Compare compares the clocks once, and reports whether enough nodes have responded. If too few
// have, the last result stays in force.
func (c *Checker) Compare(ctx context.Context) bool {
	img := c.Image()
	ask, older := c.others(img)
	if len(ask)+older == 0 {
		c.Clock.Alone()
		return true
	}
	readings, missing := c.read(ctx, ask)
	have := len(readings) + 1
	// A majority of the voters is up whenever the cluster works. One clock never suffices.
	quorum := max(2, len(img.Voters())/2+1)
	switch {
	case have >= quorum:
		c.Clock.Agree(readings, quorum)
	case have+older < quorum || missing:
		return false
	// The remaining cases occur during an upgrade, when most live nodes cannot report their clocks.
	case have > 1:
		c.Clock.Agree(readings, have)
	case !c.Clock.Agreed():
		c.Clock.Alone()
	}
	return true
}

// others returns the brokers to ask, and the number of connected ones that cannot answer.
func (c *Checker) others(img *metadata.Image) (ask map[kafka.BrokerID]*metadata.Broker, older int) {
	ask = map[kafka.BrokerID]*metadata.Broker{}
	for b := range img.Brokers() {
		s, _ := c.Peers.Status(b.ID)
		switch {
		case b.ID == c.Node:
		case s.Connected && !s.Identity.Release.Supports(compat.ClockReports):
			older++
		default:
			ask[b.ID] = b
		}
	}
	return ask, older
}

// read returns the current readings of the brokers that respond in time. missing reports whether a
// live broker is not among them.
func (c *Checker) read(ctx context.Context, ask map[kafka.BrokerID]*metadata.Broker) (readings []time.Time, missing bool) {
	type answer struct{ reading, received time.Time }
	began := time.Now() // not c.Clock, which is the clock in doubt
	ctx, cancel := context.WithTimeout(ctx, roundMax)
	defer cancel()
	answers := peer.AskAll(ask, func(id kafka.BrokerID, _ *metadata.Broker) *answer {
		reading, err := readClock.Call(ctx, c.Peers, id, peer.None{})
		received := time.Now()
		if err != nil || received.Sub(began) > roundMax { // this process may have been paused
			return nil
		}
		return &answer{reading, received}
	})
	for id, a := range answers {
		if a != nil {
			// The time in transit is left out, so that a reading is never ahead of its clock.
			readings = append(readings, a.reading.Add(time.Since(a.received)))
		} else if !ask[id].Fenced {
			missing = true
		}
	}
	return readings, missing
}
