package format

import (
	"testing"

	"chronik/internal/storage/log"
)

// BenchmarkPack builds packs of batches with 16 KiB.
func BenchmarkPack(b *testing.B) {
	l := newLog(b, 600, 16<<10)
	var w PackWriter
	content, _ := pack(b, &w, []*log.Log{l}, 0, PackEntryBytes)
	b.SetBytes(int64(len(content)))
	b.ReportAllocs()
	for b.Loop() {
		pack(b, &w, []*log.Log{l}, 0, PackEntryBytes)
	}
}
