package txn

import (
	"strings"
	"testing"

	"chronik/internal/base/record"
	"chronik/internal/coord/coordinator"
)

func (r *rig) hold(round string) { r.do(func(tx *coordinator.Tx) { r.m.Hold(tx, round) }) }

func (r *rig) decide(round string) *coordinator.Promise[record.Decision] {
	p := coordinator.NewPromise[record.Decision]()
	r.do(func(tx *coordinator.Tx) { r.m.Decided(tx, round, p) })
	return p
}

func (r *rig) decided() *coordinator.Promise[record.Decision] {
	r.hold("round")
	return r.decide("round")
}

// transact runs a transaction up to its decision, and returns its name in the markers.
func (r *rig) transact(id string, v Version, commit bool) record.Decision {
	r.t.Helper()
	p := r.m.byID[id].producer
	err := r.add(id, p, v, 0)
	if err == nil {
		_, err = r.end(id, p, v, commit)
	}
	if err != nil {
		r.t.Fatal(err)
	}
	row := r.sent[len(r.sent)-1].message()
	return DecisionIn(&row.UnknownTags)
}

// Each commit has its own name, with any client, and keeps it after a failover. Decided waits for
// the markers of earlier commits only.
func TestDecisions(t *testing.T) {
	for _, v := range []Version{V1, V2} {
		r := newRig(t)
		r.mustInit("x")
		r.mustInit("y")
		if name := r.transact("x", v, true); !name.IsZero() {
			t.Errorf("a cluster that does not publish names a transaction %v", name)
		}
		r.mark()
		r.m.cluster = func() uint64 { return 7 }
		first := r.transact("x", v, true)
		r.mark()
		if name := r.transact("x", v, false); !name.IsZero() {
			t.Errorf("an abort has the name %v", name)
		}
		r.mark()
		second := r.transact("x", v, true)
		lost := r.decided()
		if r.failover(); first.IsZero() || !first.Before(second) || r.sent[0].Decision != second || !lost.Done() {
			t.Fatalf("the names are %v and %v, after a failover %v", first, second, r.sent[0].Decision)
		}
		r.m.cluster = func() uint64 { return 7 }

		stuck := r.decided()
		r.Advance(decidedMax, r.do)
		if _, err := stuck.Wait(t.Context()); err == nil || !strings.Contains(err.Error(), "t/0") {
			t.Errorf("while a marker is missing: %v", err)
		}
		p := r.decided()
		later := r.transact("y", v, true)
		if r.sent = r.sent[:1]; p.Done() {
			t.Fatal("Decided does not wait for the markers")
		}
		if r.mark(); !p.Done() {
			t.Fatal("Decided waits for a later transaction")
		}
		end, err := p.Wait(t.Context())
		if set := (record.Decisions{end}); err != nil || !set.Has(first) || !set.Has(second) || set.Has(later) {
			t.Errorf("the transactions %v, %v and %v are decided up to %v, %v", first, second, later, end, err)
		}
	}
}

// A transaction that is committed after the hold gets its markers only when the hold ends. If that
// happens before Decided, somebody may have read the transaction, and the round fails.
func TestHold(t *testing.T) {
	for name, interrupt := range map[string]func(*rig){
		"decided":     nil,
		"expired":     func(r *rig) { r.Advance(holdMax, r.do) },
		"other round": func(r *rig) { r.hold("other") },
		"failover":    (*rig).failover,
	} {
		r := newRig(t)
		r.m.cluster = func() uint64 { return 7 }
		producer := r.mustInit("x")
		if err := r.add("x", producer, V1, 0); err != nil {
			t.Fatal(err)
		}
		r.hold("round")
		if _, err := r.end("x", producer, V1, true); err != nil || len(r.sent) > 0 {
			t.Fatalf("%s: a commit during the hold: %v, markers %v", name, err, r.sent)
		}
		if interrupt != nil {
			interrupt(r)
		}
		p := r.decide("round")
		if !p.Done() || len(r.sent) != 1 {
			t.Fatalf("%s: answered: %v, markers %v", name, p.Done(), r.sent)
		}
		end, err := p.Wait(t.Context())
		if (err == nil) != (interrupt == nil) || (record.Decisions{end}).Has(r.sent[0].Decision) {
			t.Errorf("%s: the transaction %v is decided up to %v, %v", name, r.sent[0].Decision, end, err)
		}
	}
}
