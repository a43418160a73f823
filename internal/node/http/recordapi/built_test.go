package recordapi

import (
	"encoding/json"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/node/http/api"
)

// Each request needs more than the budget, and releases nothing before it is complete.
func TestRequestsThatOutgrowTheBudgetFinishInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const requests, budgetBytes, requestBytes, recordBytes = 20, 8 << 20, 10 << 20, 100 << 10
		shared := newBuiltMemory(16 * budgetBytes)
		var built atomic.Int64
		var running sync.WaitGroup
		for range requests {
			running.Go(func() {
				claim, own := builtClaim{from: shared}, int64(0)
				defer claim.Release()
				for ; own < requestBytes; own += recordBytes {
					claim.Grow(own + recordBytes)
					if all := built.Add(recordBytes); all > budgetBytes+requestBytes+requests*builtStep {
						t.Errorf("the requests have built %d bytes", all)
					}
					time.Sleep(time.Millisecond)
				}
				built.Add(-own)
			})
		}
		time.Sleep(50 * time.Millisecond)
		small, began := builtClaim{from: shared}, time.Now()
		if small.Grow(builtStep); time.Since(began) > 0 {
			t.Error("a small request has waited")
		}
		running.Wait()
		if shared.budget.Used() != 0 || len(shared.overdraft) != 0 {
			t.Errorf("%d bytes are still reserved", shared.budget.Used())
		}
	})
}

// A huge request may wait half a minute for a leader, or for its client.
func TestOverdrawnRequestLeavesTheBudgetToOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const budgetBytes = 8 << 20
		shared := newBuiltMemory(16 * budgetBytes)
		huge, other := builtClaim{from: shared}, builtClaim{from: shared}
		huge.Grow(budgetBytes)
		huge.Grow(2 * budgetBytes)
		began := time.Now()
		time.AfterFunc(time.Minute, huge.Release)
		if other.Grow(budgetBytes / 2); time.Since(began) > 0 {
			t.Error("a request has waited for the huge one")
		}
		other.Release()
		time.Sleep(2 * time.Minute)
		if used := shared.budget.Used(); used != 0 {
			t.Errorf("%d bytes are still reserved", used)
		}
	})
}

func TestOutcomesAreWrittenAsByTheLibrary(t *testing.T) {
	if reflect.TypeFor[api.ProducedView]().NumField() != 5 || reflect.TypeFor[api.ProducedRecord]().NumField() != 6 {
		t.Error("appendProduced must write the new field")
	}
	written := api.ProducedRecord{Outcome: api.Written, Partition: 3, Offset: 1 << 40, Timestamp: -1}
	failed := api.ProducedRecord{Outcome: api.Failed, Offset: -1, Error: `"<é>"`, Code: "INVALID_RECORD"}
	both := []api.ProducedRecord{written, failed}
	for _, view := range []api.ProducedView{
		{Records: []api.ProducedRecord{written}},
		{Error: "a\n", Code: "b", Field: "c", Records: both, Warnings: []string{"d", "&"}},
	} {
		want, err := json.MarshalIndent(view, "", "  ")
		if got := appendProduced(nil, &view); err != nil || string(got) != string(want)+"\n" {
			t.Errorf("got %s\nwant %s, %v", got, want, err)
		}
	}
}
