package store

import (
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/vfstest"
)

func TestDirectoryIDIsNoFlag(t *testing.T) {
	for range 1000 {
		id, err := openIdentity(vfstest.NewMem(1<<20), ".", 1)
		if text := kafka.TopicID(id.Directory).String(); err != nil || text[0] == '-' {
			t.Fatalf("directory ID %s, error %v", text, err)
		}
	}
}
