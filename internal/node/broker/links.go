package broker

import (
	"context"
	"path"

	"chronik/internal/remote/link"
)

// linksDir is the directory for the logins of links, below the data directory.
const linksDir = "links"

// startLinks copies topics from other Kafka clusters if the metadata say so.
func (b *Broker) startLinks(context.Context) error {
	b.linked = link.New(link.Options{
		NodeID: b.id, Store: b.controller, Replicas: b.replicas, CheckTopic: b.handlers.CheckTopicConfig, Peers: b.endpoint(),
		Groups: b.groups, Schemas: b.schemas, Config: b.live, Setting: b.handlers.Setting, Volume: b.handlers.Volume,
		FS: b.deps.FS, Dir: path.Join(b.cfg.DataDir, linksDir), Dial: b.deps.Dial, Codecs: b.codecs, Memory: b.cfg.Memory,
		Poll: b.deps.MirrorPoll, Clock: b.deps.Clock, Logger: b.logger("link"),
	})
	b.background.Go(b.linked.Run)
	return nil
}
