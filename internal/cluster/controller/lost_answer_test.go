package controller

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

// loseAnswers returns a node other than the controller. Its commands are run, but the answers are
// lost for a while.
func (l *agentFleet) loseAnswers(d time.Duration) *Controller {
	from := l.machines[int(l.leader().id)%3]
	l.net.set(func() {
		l.net.hold = func(sender, _ kafka.BrokerID, m peer.Method, run func() error) bool {
			if m != peer.Forward || sender != from.id {
				return false
			}
			go func() { _ = run() }()
			return true
		}
	})
	time.AfterFunc(d, func() { l.net.set(func() { l.net.hold = nil }) })
	return from.controller()
}

// TestLostAnswerToConfigChange: if the controller's answers are lost, the change is repeated. The
// caller learns that the configuration is no longer the one that the change was computed on, and
// finds the change in it.
func TestLostAnswerToConfigChange(t *testing.T) {
	withAgents(t, 86, 3, 10*time.Second, nil, func(t *testing.T, l *agentFleet) {
		c, group := l.loseAnswers(time.Second), metadata.Resource{Type: metadata.GroupResource, Name: "g"}
		err := c.SetConfig(t.Context(), metadata.SetConfig{Resource: group, Values: map[string]*string{"n": new("1")}, Base: c.Image().Offset()}, false)
		if got := c.Image().Config(group)["n"]; got != "1" || !errors.Is(err, kafka.ErrInvalidUpdateVersion) {
			t.Errorf("the value is %q, %v", got, err)
		}
	})
}

// TestNoAnswerToConfigChange: if no answer arrives in time, the error does not claim that the
// change was not made.
func TestNoAnswerToConfigChange(t *testing.T) {
	withAgents(t, 87, 3, 10*time.Second, nil, func(t *testing.T, l *agentFleet) {
		c, group := l.loseAnswers(4*time.Second), metadata.Resource{Type: metadata.GroupResource, Name: "g"}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		err := c.SetConfig(ctx, metadata.SetConfig{Resource: group, Values: map[string]*string{"n": new("1")}, Base: c.Image().Offset()}, false)
		if !errors.Is(err, kafka.ErrRequestTimedOut) || !strings.Contains(err.Error(), "outcome is unknown") || strings.Contains(err.Error(), "no controller ran") {
			t.Error(err)
		}
	})
}
