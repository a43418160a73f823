package metadata

import (
	"crypto/sha256"
	"fmt"
	"iter"
	"slices"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata/tree"
)

// Turning a backup off is a deletion, so the backup stays restorable for Image.Keep. The topic's
// Tier cannot describe it: it must not follow the log any more, and a new backup may need that
// place. So it is kept in the same kind of entry as what an election has cut off (cut_off.go).
//
// The controller creates the entry together with the change of the setting. It has each partition's
// leader epoch, but no Tier. Until a KeepTopic has added that, or the entry is released, neither
// the partition's copy nor the packs that may continue it may be deleted.

// EndedBackups returns the entries for the backups that end with a change from img to after.
func (img *Image) EndedBackups(after *Image, topics iter.Seq[*Topic]) (all []DroppedTier) {
	if after.Keep() == 0 || !img.Has(compat.EndedBackups) || img.Follows() != "" {
		return nil
	}
	for t := range topics {
		if next := after.TopicByID(t.ID); img.Copies(t) && !after.Copies(next) && !next.Tiered() && !t.Loading() {
			all = append(all, img.endedBackup(t))
		}
	}
	return all
}

func (img *Image) endedBackup(t *Topic) DroppedTier {
	var partitions []*Partition
	for p := range t.Partitions.All() {
		kept := &Partition{Index: p.Index, Replicas: p.Settled(p.Replicas), LeaderEpoch: p.LeaderEpoch}
		partitions = append(partitions, kept)
	}
	id := img.newBackupID(t.ID)
	share := Share{Topic: t.ID, Ends: make([]kafka.Offset, len(partitions))} // lists it among the topic's forks
	return DroppedTier{Topic: id, Name: t.Name, CutOff: true, Restorable: &Topic{
		Name: t.Name, ID: id, Config: t.Config, Partitions: PartitionsOf(partitions...),
		ForkOf: t.ID, Shares: []Share{share}, Deduplicated: t.Deduplicated,
	}}
}

// The second half of an ended backup's ID is that of its topic's ID, inverted. Unlike a field, this
// mark survives in a standby or a restored cluster at a lower level.
const backupMarkFrom = 8

func withBackupMark(id, topic kafka.TopicID) kafka.TopicID {
	for i := backupMarkFrom; i < len(id); i++ {
		id[i] = ^topic[i]
	}
	return id
}

func (img *Image) newBackupID(topic kafka.TopicID) kafka.TopicID {
	for n := img.Offset(); ; n++ {
		sum := sha256.Sum256(fmt.Append(topic[:], "ended backup ", n))
		id := withBackupMark(kafka.TopicID(sum[:len(topic)]), topic)
		id[0] &= 0x7f // as with kafka.NewTopicID, its text does not begin with a dash
		if !img.HasDroppedTier(id) {
			return id
		}
	}
}

// IsEndedBackup reports whether an entry has a backup that was turned off, as opposed to a deleted
// topic or what an election has cut off.
func (d DroppedTier) IsEndedBackup() bool {
	return d.CutOff && d.Restorable != nil && d.Topic == withBackupMark(d.Topic, d.Restorable.ForkOf)
}

// EndedBackupsOf returns the entries with a topic's ended backups, the newest first.
func (img *Image) EndedBackupsOf(id kafka.TopicID) (all []DroppedTier) {
	forks, _ := tree.Get(img.forks, id)
	for _, fork := range forks {
		if d := img.Dropped(fork); d.IsEndedBackup() && d.Restorable.ForkOf == id {
			all = append(all, d)
		}
	}
	slices.SortStableFunc(all, func(a, b DroppedTier) int { return b.Since.Compare(a.Since) })
	return all
}

// Unkept returns the partitions that have yet to be added to an entry with an ended backup.
func (img *Image) Unkept(d DroppedTier) (all []kafka.TopicPartition) {
	if !d.IsEndedBackup() {
		return nil
	}
	for p := range d.Restorable.Partitions.All() {
		if id := (kafka.TopicPartition{Topic: d.Restorable.ForkOf, Partition: p.Index}); img.lacks(d, id) {
			all = append(all, id)
		}
	}
	return all
}

func (img *Image) lacks(d DroppedTier, id kafka.TopicPartition) bool {
	p := d.Restorable.Partitions.At(id.Partition)
	return p != nil && p.Tier == nil && img.Partition(id) != nil && img.Follows() == ""
}

// EndingBackup returns the oldest ended backup to which a partition has yet to be added; nil if
// there is none.
func (img *Image) EndingBackup(id kafka.TopicPartition) *Topic {
	for _, d := range slices.Backward(img.EndedBackupsOf(id.Topic)) {
		if img.lacks(d, id) {
			return d.Restorable
		}
	}
	return nil
}

// EndsBackups reports whether any partition has an EndingBackup.
func (img *Image) EndsBackups() bool {
	for d := range img.DroppedTiers() {
		if len(img.Unkept(d)) > 0 {
			return true
		}
	}
	return false
}
