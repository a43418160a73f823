package txn

import (
	"errors"
	"testing"

	"chronik/internal/base/invariant"
	"chronik/internal/base/kafka"
)

// The steps get no Tx: one that went on would panic.
func TestOutcomeNeverChanges(t *testing.T) {
	m := New(nil, nil, nil, nil)
	for _, status := range []Status{PrepareCommit, PrepareAbort, CompleteAbort} {
		decided := &transaction{id: "t", status: status}
		var err error
		caught := invariant.Catch(func() { _, err = m.decide(nil, decided, status != PrepareCommit, V2) })
		if len(caught) != 1 || !errors.Is(err, invariant.ErrBroken) || decided.status != status {
			t.Errorf("%s becomes %s: caught %v, returned %v", status, decided.status, caught, err)
		}
	}
	if caught := invariant.Catch(func() { m.sendMarkers(nil, &transaction{status: Ongoing}) }); len(caught) != 1 {
		t.Errorf("markers of an open transaction: caught %v", caught)
	}
}

func TestViolationsAreReported(t *testing.T) {
	orders := []Topic{{"orders", []int32{0}}}
	unnamed := &Init{Producer: kafka.Producer{ID: kafka.NoProducerID}}
	had := kafka.Producer{ID: 1, Epoch: 5}
	fencing := kafka.Producer{ID: 1, Epoch: epochLast + 1}
	for name, step := range map[string]func(){
		"a shared epoch":       func() { (&transaction{producer: had}).assertInitialized(unnamed, had) },
		"the fencing epoch":    func() { (&transaction{producer: fencing}).assertInitialized(unnamed, had) },
		"a second transaction": func() { New(nil, nil, nil, nil).assertBegins(&transaction{status: PrepareAbort}) },
		"a missing partition":  func() { (&transaction{status: Ongoing}).assertAdded(orders) },
		"a missing marker":     (&transaction{status: PrepareCommit, topics: orders}).assertMarked,
	} {
		if caught := invariant.Catch(step); len(caught) != 1 {
			t.Errorf("%s: caught %v", name, caught)
		}
	}
}
