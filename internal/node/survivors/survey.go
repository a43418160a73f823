package survivors

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"chronik/internal/base/compat"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

// survey describes a survivor's data directory and command line.
type survey struct {
	Node      kafka.BrokerID
	Directory [16]byte
	Address   string
	Rack      string
	Release   compat.Release
	Survivors []kafka.BrokerID
	DryRun    bool

	// Identity is ahead of the lineage in Image while a recovery is interrupted.
	Identity metadata.Lineage
	Decision *decision // the recovery that gave the directory its Identity; nil if that has ended

	// Image includes the entries that the node did not know to be committed. The lost nodes may
	// have committed and acknowledged them.
	Image    image
	Term     uint64 // the newest that the node has seen
	LastTerm uint64 // of the last entry
	Quorums  controller.Quorums
	Abstains bool // see controller.Inspection

	Unclean bool
	Logs    []replicaLog // sorted by ID

	committed *metadata.Image // only in this node's own survey
}

// replicaLog is a survivor's log of a partition.
type replicaLog struct {
	ID         kafka.TopicPartition
	Start, End kafka.Offset
	Epoch      kafka.LeaderEpoch   // of the last record
	Epochs     []kafka.EpochOffset // as in metadata.LogReport
	Damaged    bool
	Open       bool // it has an open transaction
}

// survey reads this node's data directory.
func (r *recovery) survey(ctx context.Context) (*survey, error) {
	if err := r.disk.TakeOrEnd(ctx); err != nil {
		return nil, err
	}
	defer r.disk.Free()
	in, err := controller.Inspect(r.FS, r.Metadata.Dir)
	if err != nil {
		return nil, fmt.Errorf("read the metadata of node %d: %w. If they are lost, recover without this node, and keep its data directory: "+
			"`chronik log dump` prints the records of its segments", r.id, err)
	}
	self := r.Peers.Self()
	s := &survey{
		Node: r.id, Directory: self.Directory, Address: self.Address, Rack: r.Config.Rack, Release: self.Release,
		Survivors: r.ids, DryRun: r.DryRun, Identity: metadata.Lineage(r.Store.Identity().ClusterID),
		Image: image{in.Image}, Term: in.Term, LastTerm: in.LastTerm, Quorums: in.Quorums, Abstains: in.Abstains, committed: in.CommittedImage,
		Unclean: r.Store.Unclean(), Logs: lists.Map(r.Store.Partitions(), logOf),
	}
	slices.SortFunc(s.Logs, func(a, b replicaLog) int { return a.ID.Compare(b.ID) })
	s.Decision, err = r.readDecision(s.Identity)
	return s, err
}

func logOf(p *store.Partition) replicaLog {
	reader, err := p.Log() // only an open log knows its damage
	l := replicaLog{ID: p.ID(), Start: p.LogStart(), End: p.LogEnd(), Epoch: p.LastRecordEpoch()}
	if err == nil {
		l.Epochs = metadata.LastEpochs(reader.EpochsIn(0, l.End))
	}
	l.Damaged = err != nil || len(p.Damaged()) > 0
	l.Open = err == nil && slices.ContainsFunc(reader.ProducerStates(), func(s log.ProducerState) bool {
		return s.TransactionStart != kafka.NoOffset
	})
	return l
}

func (s *survey) log(id kafka.TopicPartition) (replicaLog, bool) {
	i, ok := slices.BinarySearchFunc(s.Logs, id, func(l replicaLog, id kafka.TopicPartition) int { return l.ID.Compare(id) })
	if !ok {
		return replicaLog{}, false
	}
	return s.Logs[i], true
}

// surveys are those of all survivors, sorted by node.
type surveys []*survey

// newest returns the survivor whose metadata would win an election of Raft. They have every entry
// that any survivor knows to be committed.
func (all surveys) newest() *survey {
	return slices.MaxFunc(all, func(a, b *survey) int {
		return cmp.Or(cmp.Compare(a.LastTerm, b.LastTerm), cmp.Compare(a.Image.Offset(), b.Image.Offset()))
	})
}

// damageNotes says what the survivors' own metadata may have lost. img is what the cluster gets.
func (all surveys) damageNotes(img *metadata.Image) (notes []string) {
	for _, s := range all {
		if s.Abstains {
			notes = append(notes, fmt.Sprintf("the metadata WAL of node %d or its mark is damaged, so committed changes of the metadata may be lost", s.Node))
		}
		unknown := lists.Filter(s.Logs, func(l replicaLog) bool {
			return l.End > l.Start && img.TopicByID(l.ID.Topic) == nil && !img.WasDeleted(l.ID.Topic)
		})
		if len(unknown) > 0 {
			names := lists.Map(unknown, func(l replicaLog) string { return "partitions/" + l.ID.String() })
			notes = append(notes, fmt.Sprintf("node %d has records of topics that the metadata lack, and keeps them without serving them: %s",
				s.Node, human.List(names, 5)))
		}
	}
	return notes
}

func (all surveys) images() []*metadata.Image {
	return lists.Map(all, func(s *survey) *metadata.Image { return s.Image.Image })
}

// interrupted returns the decision of a recovery that not all survivors have stored yet, or nil. It
// fails if the survivors differ in their lineage for another reason.
func (all surveys) interrupted() (*decision, error) {
	ahead := slices.MaxFunc(all, func(a, b *survey) int { return a.Identity.Recoveries() - b.Identity.Recoveries() })
	var pending *decision
	for _, s := range all {
		if s.Identity == ahead.Identity && s.Image.Lineage() == ahead.Identity {
			continue
		}
		pending = ahead.Decision
		switch {
		case pending != nil && pending.fits(s):
		case s.Identity != s.Image.Lineage():
			return nil, fmt.Errorf("the metadata of node %d belong to cluster %s, its data directory to cluster %s: recover without it",
				s.Node, s.Image.Lineage(), s.Identity)
		default:
			return nil, fmt.Errorf("node %d belongs to cluster %s and node %d to cluster %s, which cannot be merged: "+
				"keep one of them, and move the other's data directory aside before you start it",
				ahead.Node, ahead.Identity, s.Node, s.Identity)
		}
	}
	return pending, nil
}
