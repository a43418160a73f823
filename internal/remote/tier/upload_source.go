package tier

import (
	"context"
	"io"
	"time"

	"chronik/internal/remote/format"
	"chronik/internal/storage/log"
)

const (
	// coldAge is the age at which a segment is assumed to have left the page cache. The upload of
	// an older segment drops the pages that it reads.
	coldAge = 5 * time.Minute
	// dropBytes is the size of the steps in which a cold segment is dropped from the page cache.
	dropBytes = 8 << 20
	// deferBytes is how far a rewrite must advance to postpone compaction again.
	deferBytes = 256 << 10
)

// source is the io.Reader of an upload. It keeps to the rate limit, and fails once this node no
// longer leads the partition.
type source struct {
	ctx         context.Context
	r           *pass
	w           *format.Writer
	segment     log.Sealed
	cold        bool
	at, dropped int64 // positions in the segment: read, and dropped from the page cache
	deferred    int64 // the position at which compaction is deferred again
}

func (s *source) Read(p []byte) (int, error) {
	if !s.r.leads() {
		return 0, errNotLeader
	}
	if s.at >= s.deferred {
		s.r.deferCompaction()
		s.deferred = s.at + deferBytes
	}
	n, err := s.w.Read(p)
	s.at += int64(n)
	if s.cold && (s.at-s.dropped >= dropBytes || err == io.EOF) {
		s.r.log.DropCached(s.segment.Segment, s.dropped, s.at)
		s.dropped = s.at
	}
	if waited := s.r.m.awaitRate(s.ctx, int64(n), s.urgent()); waited != nil {
		return 0, waited
	}
	return n, err
}

// urgent reports whether the upload is behind: the partition has at least another segment's worth
// of bytes to upload, or a flush or another partition waits.
func (s *source) urgent() bool {
	return s.r.log.SizeFrom(s.segment.End) >= s.segment.Bytes || s.r.m.awaited(s.r.id)
}
