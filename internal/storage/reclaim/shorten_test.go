package reclaim

import (
	"errors"
	"testing"

	"chronik/internal/base/config"
)

// stubPartition has a state and a configuration. Its other methods panic.
type stubPartition struct {
	Partition
	state  State
	config config.Topic
}

func (p *stubPartition) State() *State         { return &p.state }
func (p *stubPartition) Config() *config.Topic { return &p.config }

var errUnconfigured = errors.New("the configuration is unknown")

type unconfigured struct{ *stubPartition }

func (unconfigured) AssertConfigured() error { return errUnconfigured }

func TestNothingIsProposedWithoutAConfiguration(t *testing.T) {
	if err := propose(unconfigured{new(stubPartition)}, Expired(1)); !errors.Is(err, errUnconfigured) {
		t.Errorf("the proposal returns %v", err)
	}
}

// If the records in the bucket expire while a log is shortened because of them, those that are only
// on the disk stay.
func TestShortenWhileTheTierExpires(t *testing.T) {
	jobs := New(nil, nil, Options{})
	p := &stubPartition{config: config.Default().Topic}
	p.config.RemoteStorage = true
	jobs.Retention.SetTier(p, 20, 20)
	if jobs.Relief.carryOut(shortening{p, 20, 1 << 20}, jobs.Relief.early(20), true) {
		t.Error("records that are only on the disk are released")
	}
}
