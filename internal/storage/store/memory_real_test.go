//go:build integration

package store

import (
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/storage/wal"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// A node has tens of thousands of partitions, and nearly all of them are idle.
func TestIdlePartitionIsSmall(t *testing.T) {
	s := openStore(t, vfstest.NewMem(0), func(o *testOptions) { o.NoBackground = true })
	defer func() { _ = s.Close() }()
	size := testkit.HeapOf(2000, func(i int) any {
		p := s.newPartition(kafka.TopicPartition{Partition: int32(i)}, newState(wal.LSN(i+1)))
		c := config.Default().Topic
		c.RetentionMillis++ // not the node's default
		p.reconfigure(c)
		p.OnDurable(func(kafka.Offset) {})
		return p
	})
	if t.Logf("%d bytes", size); size > 700 {
		t.Errorf("a partition takes %d bytes, want at most 700", size)
	}
}
