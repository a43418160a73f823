package backup

import (
	"context"

	"chronik/internal/cluster/metadata"
)

// enable gives the cluster the metadata.BackupKey of this node's file, unless the cluster has that
// key. Only the metadata count, so that all nodes, and a restore, agree on which topics are copied.
func (s *Service) enable(ctx context.Context) error {
	img, all := s.o.Store.Image(), metadata.Resource{Type: metadata.BrokerResource}
	_, set := img.Config(all)[metadata.BackupKey]
	if set || s.o.Static == nil || !s.o.Static.Backup || img.Level() < metadata.BackupLevel || s.Fenced() != nil || img.Follows() != "" {
		return nil
	}
	return s.o.Store.SetConfig(ctx, metadata.SetConfig{Resource: all, Base: img.Offset(), Values: map[string]*string{metadata.BackupKey: new("true")},
		Reason: "set in the configuration of the controller's node"}, false)
}
