package backup

import (
	"context"
	"strconv"

	"chronik/internal/cluster/metadata"
)

// enable copies metadata.BackupKey and metadata.KeepKey from this node's configuration file to the
// metadata, unless they are set there. Only the metadata count, so that all nodes, and a restore,
// agree on which topics are copied and how long deletions are kept.
func (s *Service) enable(ctx context.Context) error {
	img, all := s.o.Store.Image(), metadata.Resource{Type: metadata.BrokerResource}
	if s.o.Static == nil || img.Level() < metadata.BackupLevel || img.Follows() != "" {
		return nil
	}
	values := map[string]*string{}
	if _, set := img.Config(all)[metadata.BackupKey]; !set && s.o.Static.Backup {
		values[metadata.BackupKey] = new("true")
	}
	if _, set := img.Config(all)[metadata.KeepKey]; !set && s.o.Static.BackupKeep > 0 {
		values[metadata.KeepKey] = new(strconv.FormatInt(s.o.Static.BackupKeep.Milliseconds(), 10))
	}
	if len(values) == 0 || s.Fenced() != nil {
		return nil
	}
	return s.o.Store.SetConfig(ctx, metadata.SetConfig{Resource: all, Base: img.Offset(), Values: values,
		Reason: "set in the configuration of node " + strconv.Itoa(int(s.o.NodeID))}, false)
}
