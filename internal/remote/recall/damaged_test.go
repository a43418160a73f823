package recall

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// TestDamagedObjects checks that nothing damaged is served, and that the client gets an error that
// does not reset it.
func TestDamagedObjects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for seed := range testkit.Seeds(t, 5, 2) {
			r := rand.New(rand.NewPCG(seed, 1))
			h := newHistory(t, orders, nil)
			h.add(20, 1000, 0, nil)
			h.upload()
			o := h.objects[0]
			f, err := h.disk.OpenReadWrite("/bucket/" + o.Key)
			must(t, err)
			at := r.Int64N(o.Size)
			var b [1]byte
			_, err = f.ReadAt(b[:], at)
			must(t, err)
			b[0] ^= 1 << r.IntN(8)
			_, err = f.WriteAt(b[:], at)
			must(t, err)
			must(t, f.Close())
			if _, _, err := h.read(h.query(0, 1<<20)); !errors.Is(err, kafka.ErrCorruptMessage) {
				t.Errorf("seed %d: the read of an object with a changed byte at %d: %v", seed, at, err)
			}
		}
	})
}

// TestDamagedPart checks that a consumer of a large object gets all records before a damaged part,
// and then an error.
func TestDamagedPart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for seed := range testkit.Seeds(t, 5, 2) {
			r := rand.New(rand.NewPCG(seed, 2))
			h := newHistory(t, orders, nil)
			h.add(60, 50_000, 0, nil)
			h.upload()
			o := h.objects[0]
			f, err := h.disk.OpenReadWrite("/bucket/" + o.Key)
			must(t, err)
			damaged := r.Int64N(o.Bytes)
			var b [1]byte
			_, err = f.ReadAt(b[:], damaged)
			must(t, err)
			b[0] ^= 1 << r.IntN(8)
			_, err = f.WriteAt(b[:], damaged)
			must(t, err)
			must(t, f.Close())
			read := int64(0)
			for at := kafka.Offset(0); ; {
				got, res, err := h.read(h.query(at, 1<<20))
				if errors.Is(err, kafka.ErrCorruptMessage) {
					break
				}
				must(t, err)
				want, _, err := h.log.ReadCopy(nil, at, len(got), h.tier.End, true)
				must(t, err)
				if read += int64(len(got)); !bytes.Equal(got, want) || read > damaged {
					t.Fatalf("seed %d: wrong records from offset %d on", seed, at)
				}
				at = res.Next
			}
			if damaged-read > partBytes {
				t.Errorf("seed %d: %d bytes were read, the damage is at %d", seed, read, damaged)
			}
		}
	})
}

// wrongContent is a bucket whose next reads return zeros.
type wrongContent struct {
	bucket.Bucket
	left atomic.Int32
}

func (b *wrongContent) ReadAt(ctx context.Context, key string, p []byte, offset int64) (int, error) {
	n, err := b.Bucket.ReadAt(ctx, key, p, offset)
	if b.left.Add(-1) >= 0 {
		clear(p[:n])
	}
	return n, err
}

// TestWrongContent checks that consumers wait while the store, or something before it, returns
// other content for some seconds. Many end after CORRUPT_MESSAGE.
func TestWrongContent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(t, orders, nil)
		h.add(20, 1000, 0, nil)
		h.upload()
		wrong := &wrongContent{Bucket: h.bucket}
		h.bucket = wrong
		h.restart()
		h.reader.downloads.patience = damagedFailures
		wrong.left.Store(damagedFailures - 1)
		if got, _, err := h.read(h.query(0, 1<<20)); err != nil || len(got) == 0 {
			t.Errorf("%d bytes, %v", len(got), err)
		}
		h.stopReader()
	})
}

// TestOutage checks that consumers do not get an error for the first wrong answers of a store that
// was away for minutes.
func TestOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(t, orders, nil)
		h.add(20, 1000, 0, nil)
		h.upload()
		wrong := &wrongContent{Bucket: h.bucket}
		h.bucket = wrong
		h.restart()
		h.reader.downloads.patience = damagedFailures
		h.disk.Add(vfstest.Rule{Path: "/bucket", Err: syscall.EIO})
		for range 300 {
			if res, err := h.reader.Read(h.query(0, 1<<20)); err != nil || !res.Pending {
				t.Fatalf("while the store was away: %+v, %v", res, err)
			}
			time.Sleep(time.Second)
		}
		h.disk.Clear()
		wrong.left.Store(damagedFailures - 1)
		if got, _, err := h.read(h.query(0, 1<<20)); err != nil || len(got) == 0 {
			t.Errorf("%d bytes, %v", len(got), err)
		}
		h.stopReader()
	})
}

func TestMissingObject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(t, orders, nil)
		h.add(20, 1000, 0, nil)
		h.upload()
		must(t, h.bucket.Delete(t.Context(), h.objects[0].Key))
		if _, _, err := h.read(h.query(0, 1<<20)); !errors.Is(err, kafka.ErrKafkaStorageError) {
			t.Errorf("read of a missing object: %v", err)
		}
	})
}

// TestOtherTopic checks that a topic with the same partition and offsets as a deleted one does not
// get its records from the cache.
func TestOtherTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := newHistory(t, orders, nil)
		old.add(20, 1000, 0, nil)
		old.upload()
		old.readAll(0, func() int { return 1 << 20 })
		again := newHistory(t, kafka.TopicPartition{Topic: kafka.TopicID{2}, Partition: orders.Partition}, old.disk)
		again.stopReader()
		again.reader = old.reader
		again.add(20, 1000, 0, nil)
		again.upload()
		again.readAll(0, func() int { return 1 << 20 })
	})
}
