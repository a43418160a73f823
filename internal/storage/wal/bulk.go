package wal

import "time"

// With small groups, producers wait for the number of disk writes, and the node does extra work to
// spare them some. With large groups they wait for bandwidth and CPU time, and that work only
// costs. So these things change under a bulk load:
//
//   - No spare file is filled with zeros. That would save each group a commit of the file system's
//     journal, at the price of writing its bytes twice. The files grow instead, each to its full
//     size, so that it can be reused.
//   - Unless the disk is slow, the log's pages are not dropped, because the files are reused
//     within seconds. To allocate the pages again would double the CPU time of a write.
//   - The owner writes and syncs its own files in larger steps.
//
// None of that decides what is durable.

const (
	// bulkBytes is the average size of the groups of a bulk load. On a cloud disk, that many bytes
	// take as long as the three writes of a journal commit.
	bulkBytes = 128 << 10
	// bulkGroups is about the number of groups in the average.
	bulkGroups = 16

	// cachedRate is the least rate, in bytes per second, at which the log's pages stay cached.
	cachedRate = 64 << 20
)

// Bulk reports whether the disk is behind, or recent groups were large, including the bodies that
// they refer to. A pause clears their average; see confirmIfIdle.
func (l *Log) Bulk() bool { return l.groupBytes.Load() >= bulkBytes || l.mu.backlog.behind.Load() }

// groupSynced prepares for the next group, after one whose sync took that long.
func (l *Log) groupSynced(f *file, g *group, took time.Duration) {
	size := int64(min(g.bodies, 8*bulkBytes)) // a single huge group does not make a bulk load
	l.groupBytes.Add((size - l.groupBytes.Load()) / bulkGroups)
	bulk := l.Bulk()
	f.fillsUp = bulk && f.growing && !f.reserve && l.mayPreallocate()
	if !bulk && size < bulkBytes { // a large group may be the first of a bulk load
		l.askForSpare(f)
	}
	fast := took.Seconds() < float64(g.bodies)/cachedRate
	if !bulk || !fast {
		f.dropWritten(align(int64(len(g.buf))))
	}
}
