package health

import (
	"fmt"
	"testing"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

func TestLateErasures(t *testing.T) {
	c := emptyCluster(t, 1)
	c.apply("raised", &pb.Record{Kind: &pb.Record_LevelRaised{LevelRaised: &pb.LevelRaised{Level: int32(compat.Newest)}}})
	c.set(metadata.BrokerResource, "", metadata.KeepKey, "86400000")
	start := c.Now
	put := func(id metadata.ErasureID, waiting string, completed time.Time) {
		e := &metadata.Erasure{ID: id, Time: start, Completed: completed}
		e.Places = []metadata.ErasurePlace{{Name: "replicas", Done: start}, {Name: "bucket", Waiting: waiting}}
		m := &pb.ErasuresChanged{Copied: []*pb.Erasure{metadata.ErasureMessage(e)}}
		c.apply("erased", &pb.Record{Kind: &pb.Record_ErasuresChanged{ErasuresChanged: m}})
	}
	want := func(after time.Duration, want string) {
		t.Helper()
		c.Now = start.Add(after)
		got := ""
		for _, p := range new(Checker).Check(c.Facts).Problems {
			if p.Kind == Erasure.name {
				got += fmt.Sprintf("%s: %s: %s", p.Summary, p.Why, p.Command)
			}
		}
		if got != want {
			t.Errorf("after %v: %q, want %q", after, got, want)
		}
	}
	put(1, "", start)
	put(2, "undo", time.Time{})
	want(29*time.Hour, "")
	want(31*time.Hour, "Erasure 2 is overdue: bucket: undo: chronik erasures 2")
	put(3, "delete it"+metadata.NeedsOperator, time.Time{})
	want(time.Minute, "Erasure 3 needs an operator: bucket: delete it (needs an operator): chronik erasures 3")
	want(31*time.Hour, "Erasure 2 is overdue: bucket: undo; see also 1 later erasure: chronik erasures 2")
	c.Visible = func(string) bool { return true }
	want(31*time.Hour, "")
}
