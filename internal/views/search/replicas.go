package search

import (
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/schemas"
	"chronik/internal/storage/store"
)

// recordBytes converts bytes to records in the write load that slows indexing: this many written
// bytes count as one more record.
const recordBytes = 1000

// OnReplicas returns o with the functions that describe the partitions and the disk of this node.
func (o Options) OnReplicas(replicas *replica.Manager, disk *store.Store, image func() *metadata.Image) Options {
	o.DiskFull = disk.DiskFull
	o.Written = func() (records int64) {
		for _, p := range replicas.Partitions() {
			records += int64(p.HighWatermark())
		}
		return records + disk.Written()/recordBytes
	}
	o.Leader = func(id kafka.TopicPartition) (kafka.BrokerID, bool) {
		if p := image().Partition(id); p != nil {
			return p.Leader, true
		}
		return kafka.NoLeader, false
	}
	o.Log = func(id kafka.TopicPartition) (Log, error) {
		p, err := replicas.Partition(id)
		if err != nil {
			return nil, err
		}
		return p, nil
	}
	o.RegistryState = func() RegistryState {
		switch img := image(); {
		case schemas.Exists(img):
			return RegistryInUse
		case img.Level() >= metadata.SchemasLevel:
			return RegistryEmpty
		}
		return RegistryUnsupported
	}
	o.TopicName = func(id kafka.TopicID) string {
		if t := image().TopicByID(id); t != nil {
			return t.Name
		}
		return ""
	}
	o.Indexed = func() (all []kafka.TopicPartition) {
		for _, p := range replicas.Partitions() {
			if p.Config().Search && !strings.HasPrefix(p.Topic(), "__") {
				all = append(all, p.ID())
			}
		}
		return all
	}
	return o
}
