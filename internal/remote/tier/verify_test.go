package tier

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/format"
)

// TestVerify damages objects in each way that a verification names.
func TestVerify(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		ctx := context.Background()
		w.produce(60, 0)
		if _, err := w.leader().manager.Flush(ctx, w.id); err != nil {
			t.Fatal(err)
		}
		objects := w.objects(w.tier())
		if len(objects) < 6 {
			t.Fatalf("%d objects", len(objects))
		}
		if got := w.verify(true); len(got) > 0 {
			t.Errorf("without damage: %v", got)
		}
		remove := func(key string) {
			if err := w.bucket.Delete(ctx, key); err != nil {
				t.Fatal(err)
			}
		}
		create := func(key string, b []byte) {
			if err := w.bucket.Create(ctx, key, bytes.NewReader(b), int64(len(b))); err != nil {
				t.Fatal(err)
			}
		}
		remove(objects[1].Key)
		shorter := w.content(objects[2].Key)[1:]
		remove(objects[2].Key)
		create(objects[2].Key, shorter)
		w.bucket.Corrupt(objects[3].Key, 100, 1)
		w.bucket.Corrupt(objects[4].Key, objects[4].Size-1, 1)
		left := format.SegmentKey("cluster", w.id, 3, 9, 0, format.ID{7})
		create(left, []byte("x"))
		stranger := format.SegmentKey("cluster", kafka.TopicPartition{Topic: kafka.TopicID{0xff}}, 3, 9, 0, format.ID{7})
		create(stranger, []byte("x"))

		want := []string{"missing " + objects[1].Key, "damaged " + objects[2].Key, "unreferenced " + left, "unreferenced " + stranger}
		for _, read := range []bool{false, true} {
			if read {
				want = append(want, "damaged "+objects[3].Key, "damaged "+objects[4].Key)
			}
			slices.Sort(want)
			if got := w.verify(read); !slices.Equal(got, want) {
				t.Errorf("read %v: found\n%q, want\n%q", read, got, want)
			}
		}
	})
}

// verify verifies everything, in parts that end after each object.
func (w *world) verify(read bool) []string {
	var found []string
	o := VerifyOptions{Read: read, Enough: -time.Nanosecond}
	for parts := 0; ; parts++ {
		v, err := w.nodes[2].manager.Verify(context.Background(), o)
		if err != nil || parts > 1000 {
			w.t.Fatal(parts, err)
		}
		for _, f := range v.Findings {
			found = append(found, fmt.Sprintf("%s %s", f.Kind, f.Key))
		}
		if o.From = v.Next; o.From == "" {
			slices.Sort(found)
			return found
		}
	}
}
