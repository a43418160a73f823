package replica

import (
	"crypto/sha256"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

// Each replica erases listed records at its own time, and releases may compress the rest of a batch
// differently. If the bytes were compared, the first replica to erase would be outvoted, and
// repaired with the customer's records. So a batch with a listed offset is compared by what stays
// of it, uncompressed. Its other records are still compared, and a missing batch is still a hole.

// Erased returns the partition's erased offsets.
func (p *Partition) Erased() erased.List { return p.node.metadata.Image().Erased(p.id) }

// AwaitsDeletion reports whether this replica has yet to apply a deletion that it knows of.
func (p *Partition) AwaitsDeletion() bool {
	start := p.wantedStart()
	return p.disk.LogStart() < min(start, logStart(p.tier.Load(), start))
}

// fingerprints sets the batches and gaps of a copy from up to n batches of the log, and returns the
// list that it has applied.
func (p *Partition) fingerprints(l store.Reader, c *rangeCopy, n int) (list erased.List, err error) {
	for {
		list = p.Erased()
		if c.batches, c.gaps, err = l.Fingerprints(c.from, c.to, n); err != nil {
			return list, err
		}
		for i := 0; i < len(c.batches) && err == nil && !list.Empty(); i++ {
			if f := &c.batches[i]; list.Overlaps(f.Base, f.Next) {
				err = p.fingerprintRest(l, list, f)
			}
		}
		if p.Erased().Same(list) { // otherwise the log may lack records that the list does not have
			return list, err
		}
	}
}

// fingerprintRest replaces the size and checksum of a batch by those of its unlisted records.
func (p *Partition) fingerprintRest(l store.Reader, list erased.List, f *log.Fingerprint) error {
	batches, _, err := l.ReadCopy(nil, f.Base, 1, f.Next, true)
	if err != nil {
		return err
	}
	b, _, err := record.Next(batches)
	if err != nil || b == nil || b.BaseOffset() != f.Base || !list.Touches(b) { // it may be compacted by now
		return err
	}
	filter := record.Filter{Codecs: p.node.codecs}
	if b, _, err = list.Filter(&filter, nil, b); err != nil {
		return err
	}
	var buffer record.Buffer
	defer buffer.Release()
	rest, err := p.node.codecs.Plain(&buffer, b, 0)
	f.Size, f.CRC = int32(record.HeaderSize+len(rest)), crc32c.Sum(rest)
	return err
}

// listDigest tells two replicas whether they apply the same list to a range. It is zero if no
// offset there is listed.
func listDigest(list erased.List, from, to kafka.Offset) (sum [sha256.Size]byte) {
	if part := list.Clip(from, to); !part.Empty() {
		sum = sha256.Sum256(part.Pack())
	}
	return sum
}

// ErasedBytes returns the size of this replica's batches in [from, end) that have a listed offset.
// Another copy of the range can be smaller by that much without lacking anything.
func (p *Partition) ErasedBytes(from, end kafka.Offset) (bytes int64, _ error) {
	list := p.Erased().Clip(from, end)
	if list.Empty() {
		return 0, nil
	}
	l, err := p.disk.Log()
	for from = max(from, p.disk.LogStart()); err == nil && from < end; {
		var batches []log.Fingerprint
		if batches, _, err = l.Fingerprints(from, end, compareBatches); len(batches) == 0 {
			break
		}
		for _, f := range batches {
			if list.Overlaps(f.Base, f.Next) {
				bytes += int64(f.Size)
			}
			from = f.Next
		}
	}
	return bytes, err
}
