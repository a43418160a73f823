package broker

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cluster/metadata"
	"chronik/internal/node/api"
)

func TestBack(t *testing.T) {
	t.Parallel()
	l := linkedTo(t, openSource...)
	createTopic(t, l.admin, "orders", 1)
	l.write(l.there, "orders", 0, 3)
	l.create("")
	l.awaitEnd("orders", 0, 3)
	l.refused("back", orders, "no records of its own")
	l.done("cutover", orders)
	l.write(closing(t, l.target), "orders", 0, 2)        // offsets 3 and 4
	l.transact(l.target, "a", 2, "orders")(kgo.TryAbort) // 5 to 7
	l.await("orders", 0, "the marker", func(p api.LinkedPartitionView) bool { return p.End == 8 })
	end := l.transact(l.target, "b", 2, "orders") // 8 to 10
	var offsets kadm.Offsets
	offsets.AddOffset("orders", 0, 9, -1)
	if err := kadm.NewClient(closing(t, l.target)).CommitAllOffsets(l.ctx, "g", offsets); err != nil {
		t.Fatal(err)
	}
	l.done("back?dry_run=true", orders, "would remove the fence")
	l.wantState("orders", metadata.LinkOpen)
	l.until("open transaction", "back", orders)
	end(kgo.TryCommit)
	l.done("back", orders, "returned 4 records", "offsets differ from 8 on, which is 5 there", "orders-0 9 as 6")
	if l.wantState("orders", metadata.LinkReturned); l.sourceRules() != "" {
		t.Errorf("the source still has %s", l.sourceRules())
	}
	if got, err := l.admin.FetchOffsets(l.ctx, "g"); err != nil || got["orders"][0].At != 6 {
		t.Errorf("offsets at the source: %v, %v", got, err)
	}
	if _, err := produceAs(t, l.target, "orders", 1); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("write to a returned topic: %v", err)
	}

	// Another attempt sends only what the source lacks.
	l.done("back", `{"topics":["orders"],"cancel":true}`)
	if _, err := produceAs(t, l.target, "orders", 1); err != nil {
		t.Fatal(err)
	}
	l.done("back", orders, "returned 5 records of orders-0, which ends at offset 12 here and at 8 at the source")
	here := l.committed(l.target, "orders", 8)
	for i, r := range l.committed(l.source, "orders", 8) {
		if i >= len(here) || string(r.Value) != string(here[i].Value) || !r.Timestamp.Equal(here[i].Timestamp) {
			t.Fatalf("the source has another record at offset %d", r.Offset)
		}
	}
}
