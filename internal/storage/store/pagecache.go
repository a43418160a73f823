package store

// The page cache of a node is for the partitions that it leads. A follower's log is written once
// and read only after its leader has failed, so its pages are dropped from the cache, except for
// the end, which consumers read after a failover. This concerns most of what a replicated node
// writes, and recently used memory is also the cheapest to write to
// (docs/internals/decisions/followers-and-the-page-cache.md).

// cacheQueue is the number of partitions that can wait for dropCache. A partition that does not fit
// is queued again by a later append.
const cacheQueue = 64

// replicated counts the bytes that a follower has appended. It queues the partition for dropCache
// each time they add up to a quarter of Config.FollowerCacheBytes.
func (p *Partition) replicated(n int64) {
	keep := p.s.o.Config.FollowerCacheBytes
	if keep < 0 || p.sinceCacheDrop.Add(n) < keep/4 {
		return
	}
	select {
	case p.s.cacheDrops <- p:
		p.sinceCacheDrop.Store(0)
	default:
	}
}

func (s *Store) cacheLoop() {
	for {
		select {
		case p := <-s.cacheDrops:
			p.dropCache()
		case <-s.stop:
			return
		}
	}
}

// dropCache drops a follower's cached pages. It keeps them if the topic is compacted, or if the
// partition was read since the last call, for example by consumers that fetch from followers
// (KIP-392).
func (p *Partition) dropCache() {
	if read := p.fetched.Swap(false); read || p.topic().CleanupPolicy.Compact || !p.follows.Load() || p.deleting.Load() {
		return
	}
	if l := p.log.Load(); l != nil {
		l.DropBehind(p.s.o.Config.FollowerCacheBytes)
	}
}

// wasFetched records a read.
func (p *Partition) wasFetched() {
	if !p.fetched.Load() {
		p.fetched.Store(true)
	}
}
