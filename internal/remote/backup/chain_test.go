package backup

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
)

func mem() *buckettest.Mem { return buckettest.NewMem(clock.System{}, 1) }

// Of two clusters that write the same number, one gets it, and the other learns who it was.
func TestChain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, b := t.Context(), mem()
		c := &chain{b, "directory"}
		if e, err := c.newest(ctx, nil); e != nil || err != nil {
			t.Fatalf("newest of an empty directory: %+v, %v", e, err)
		}
		img := metadata.Empty()
		for number := int64(1); number <= kept+3; number++ {
			if e, err := c.add(ctx, Entry{Number: number, Cluster: "a", Owners: []string{"a"}, Written: number}, img); err != nil || e.Cluster != "a" {
				t.Fatalf("backup %d: %+v, %v", number, e, err)
			}
		}
		e, err := c.add(ctx, Entry{Number: kept + 3, Cluster: "b", Owners: []string{"a", "b"}}, img)
		if err != nil || e.Owner() != "a" {
			t.Errorf("a number was written twice: %+v, %v", e, err)
		}
		if e, err := c.newest(ctx, nil); err != nil || e.Number != kept+3 {
			t.Errorf("newest: %+v, %v", e, err)
		}
		for _, known := range []int64{kept, kept + 3, kept + 5} { // the last one has gone
			if e, err := c.newest(ctx, &Entry{Number: known, Cluster: "known"}); err != nil || e.Number != kept+3 || (e.Cluster == "known") != (known == kept+3) {
				t.Errorf("newest after backup %d: %+v, %v", known, e, err)
			}
		}
		if err := c.prune(ctx, kept+3, 2); err != nil {
			t.Fatal(err)
		}
		for number, want := range map[int64]error{1: bucket.ErrNotFound, 2: nil, 3: nil, kept: nil} {
			if _, _, err := c.read(ctx, number); !errors.Is(err, want) {
				t.Errorf("backup %d after pruning: %v, want %v", number, err, want)
			}
		}
		if err := c.prune(ctx, kept+3, kept+3); err != nil {
			t.Fatal(err)
		}
		if _, err := c.entry(ctx, 2); !errors.Is(err, bucket.ErrNotFound) {
			t.Errorf("backup 2 was not deleted: %v", err)
		}
		o, err := b.Stat(ctx, c.key(kept))
		if err != nil || !b.Corrupt(o.Key, o.Size-1, 1) {
			t.Fatal(err)
		}
		if _, _, err := c.read(ctx, kept); err == nil || !strings.Contains(err.Error(), c.key(kept)) {
			t.Errorf("a damaged backup was read: %v", err)
		}
	})
}

func TestDirectories(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, b := context.Background(), mem()
		for _, key := range []string{"a/1", "a/2", "a/z/3", "ab/1", "a-b/1", "b/1"} {
			if err := b.Create(ctx, key, strings.NewReader("x"), 1); err != nil {
				t.Fatal(err)
			}
		}
		var got []string
		for d, err := range directories(ctx, b) {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, d)
		}
		if want := "a-b a ab b"; strings.Join(got, " ") != want {
			t.Errorf("directories %v, want %s", got, want)
		}
	})
}

// After a failover two nodes may report the same partition and group.
func TestReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, b := t.Context(), mem()
		last := map[kafka.BrokerID]string{}
		report := func(node kafka.BrokerID, written int64, epoch kafka.LeaderEpoch, end, offset kafka.Offset) {
			t.Helper()
			key, err := writeReport(ctx, b, "directory", &Report{Node: node, Written: written, Logs: []Log{{Topic: "t", LeaderEpoch: epoch, End: end}},
				Groups: []Group{{ID: "g", Offsets: []Offset{{Topic: "orders", Offset: offset, Committed: written}}}}}, last[node])
			if err != nil {
				t.Fatal(err)
			}
			last[node] = key
		}
		report(2, 50, 7, 70, 60)
		report(1, 90, 5, 100, 90)
		report(2, 60, 7, 80, 70)
		if n := b.Calls("list"); n != 2 {
			t.Errorf("%d lists for the reports of two nodes", n)
		}
		all, err := reports(ctx, b, "directory")
		if err != nil || len(all) != 2 {
			t.Fatalf("%d reports, %v, want the newest of each node", len(all), err)
		}
		m := merge(all)
		if got := m.logs[place{"t", 0}]; got.End != 80 {
			t.Errorf("log %+v, want that of leader epoch 7", got)
		}
		if got := m.offsets["g"][place{"orders", 0}]; got.Offset != 90 {
			t.Errorf("committed %+v, want the last commit", got)
		}
	})
}
