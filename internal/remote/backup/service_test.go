package backup

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/clustertest"
)

// testStore is the metadata of a node that is not the controller.
type testStore struct{ *clustertest.Metadata }

func (s *testStore) Controller() kafka.BrokerID { return 2 }

// TestFencedWhileRestoring: until all topics are restored, nobody may delete objects, because forks
// that are restored last share them. What was known of another directory does not count.
func TestFencedWhileRestoring(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, b := t.Context(), mem()
		store := &testStore{clustertest.NewMetadata(clustertest.Image(clustertest.Formed("new", 4)))}
		s := New(Options{NodeID: 1, Store: store, Bucket: b, Config: config.NewLive(config.Default()), Clock: clock.System{},
			Report: func(context.Context) (Local, bool) { return Local{}, true }})
		check := func(when string, fenced error, saved metadata.Offset) {
			t.Helper()
			if err := s.Fenced(); !errors.Is(err, fenced) || fenced == nil && err != nil {
				t.Errorf("%s: %v, want %v", when, err, fenced)
			}
			if got := s.Saved(); got != saved {
				t.Errorf("%s: the metadata are saved up to offset %d, want %d", when, got, saved)
			}
		}
		step := func() {
			t.Helper()
			if err := s.step(ctx); err != nil {
				t.Fatal(err)
			}
		}
		check("start", errOwnerUnknown, 0)
		step()
		check("no backup", nil, 0)

		store.Apply(clustertest.Configured("", map[string]string{metadata.BucketDirectoryKey: "lost"}))
		if store.Image().BucketDirectory() != "lost" {
			t.Fatalf("the cluster uses the directory %s", store.Image().BucketDirectory())
		}
		check("another directory", errOwnerUnknown, 0)
		c := &chain{b, "lost"}
		for _, next := range []struct {
			when   string
			entry  Entry
			fenced error
			saved  metadata.Offset
		}{
			{"lost cluster", Entry{Cluster: "lost", Owners: []string{"lost"}}, errRestoring, 0},
			{"restoring", Entry{Cluster: "new", Owners: []string{"lost", "new"}, Restoring: 1}, errRestoring, 0},
			{"restored", Entry{Cluster: "new", Owners: []string{"lost", "new"}}, nil, 2},
		} {
			next.entry.Number = map[string]int64{"lost cluster": 1, "restoring": 2, "restored": 3}[next.when]
			if _, err := c.add(ctx, next.entry, store.Image()); err != nil {
				t.Fatal(err)
			}
			step()
			check(next.when, next.fenced, next.saved)
		}
	})
}
