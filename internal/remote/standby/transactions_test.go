package standby

import (
	"bytes"
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/remote/format"
	"chronik/internal/testing/clustertest"
)

// committedAt is a log with the marker of transaction 7 at offset 5.
type committedAt int64 // seconds

func (at committedAt) ReadCopy(dst []byte, _ kafka.Offset, _ int, _ kafka.Offset, _ bool) ([]byte, kafka.Offset, error) {
	marker := record.Batch(record.AppendEndTransaction(nil, 7, 1, record.EndTransaction{Type: record.ControlCommit}, 1000*int64(at)))
	marker.SetBaseOffset(5)
	return append(dst, marker...), 6, nil
}

// A transaction is not published completely, but the tier of one partition has its marker. The
// promotion commits it, because it cannot change the tier.
func TestCommittedInTier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, known := range []bool{true, false} { // the state of the transaction
			for end, committed := range map[int64]bool{5: false, 6: true} {
				p := newPublisher(t)
				var w format.PackWriter
				if known {
					if _, err := w.Add(state{7, prepareCommit, 995}, states, 1, 0, 1, 1<<20); err != nil {
						t.Fatal(err)
					}
				}
				if _, err := w.Add(committedAt(996), left, 1, 5, 6, 1<<20); err != nil {
					t.Fatal(err)
				}
				content, err := w.Finish("a", 1, 1000_000, []format.PackEnd{all(states, 1), all(left, 1), part(right, 1)})
				if err == nil {
					err = p.bucket.Create(t.Context(), format.PackKey("a", "a", 1, 1000_000), bytes.NewReader(content), int64(len(content)))
				}
				if err != nil {
					t.Fatal(err)
				}
				tiered := &pb.Partition{Tier: &pb.Tier{End: end, Manifest: make([]byte, 16)}}
				image := clustertest.Image(clustertest.Created("pairs", left.Topic, nil, tiered, &pb.Partition{}))
				r := p.reader()
				r.s.o.Store = clustertest.NewMetadata(image)
				p.look(r)
				if r.committed(7, 996) {
					t.Fatal("the transaction is committed before it is published completely")
				}
				r.final, r.partial = true, map[string]bool{}
				if err := r.learnTiered(t.Context()); err != nil {
					t.Fatal(err)
				}
				if got := r.committed(7, 996); got != committed || r.partial["pairs"] != committed {
					t.Errorf("the tier ends at offset %d, the marker is at offset 5: committed %v", end, got)
				}
			}
		}
	})
}
