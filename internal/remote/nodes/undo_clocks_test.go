package nodes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/nodetest"
)

// The producer of offset 5 has a wrong clock. The restore is to a time after offset 9.
func TestRestoreAtTimeWithWrongClock(t *testing.T) {
	for name, tc := range map[string]struct {
		skew     time.Duration
		uploaded bool // before that time
		want     int
		noted    bool
	}{
		"ahead, and uploaded": {skew: 30 * time.Minute, uploaded: true, want: 10},
		"ahead":               {skew: 30 * time.Minute, want: 5, noted: true},
		"behind":              {skew: -30 * time.Minute, want: 10},
		"right":               {uploaded: true, want: 10},
	} {
		nodetest.Sub(t, name, func(t *testing.T) {
			c := newKeeping(t)
			c.create("orders", "segment.ms=86400000")
			c.write("orders", 0, 5)
			skewed := &kgo.Record{Topic: "orders", Value: fmt.Append(nil, 5), Timestamp: time.Now().Add(tc.skew)}
			nodetest.MustProduce(t, c.client, skewed)
			c.write("orders", 6, 10)
			if tc.uploaded {
				c.flushTopic("orders")
			}
			time.Sleep(5 * time.Minute)
			at := time.Now()
			c.write("orders", 10, 15)
			late := &kgo.Record{Topic: "orders", Timestamp: at.Add(-time.Second)} // as after linger.ms
			nodetest.MustProduce(t, c.client, late)
			notes := c.undo("orders", "then", at).Notes
			c.wantRecords("then", 0, tc.want)
			if hasNote(notes, "clock") != tc.noted {
				t.Errorf("the notes are %q", notes)
			}
		})
	}
}

// No older timestamp follows the wrong one in its object, so only the object's age tells of it.
func TestRestoreEndsAtLastRecordOfEarlierUpload(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		c.create("orders", "segment.ms=86400000")
		c.write("orders", 0, 5)
		nodetest.MustProduce(t, c.client, &kgo.Record{Topic: "orders", Timestamp: time.Now().Add(30 * time.Minute)})
		c.flushTopic("orders")
		c.write("orders", 6, 10)
		time.Sleep(5 * time.Minute)
		notes := c.undo("orders", "then", time.Now()).Notes
		c.wantRecords("then", 0, 5)
		if !hasNote(notes, "clock") {
			t.Errorf("the notes are %q", notes)
		}
	})
}

func TestForkWarnsOfAClockThatIsAhead(t *testing.T) {
	for skew, noted := range map[time.Duration]bool{30 * time.Minute: true, 0: false} {
		nodetest.Sub(t, skew.String(), func(t *testing.T) {
			c := newKeeping(t)
			c.create("orders", "segment.ms=86400000", "remote.storage.enable=true")
			c.write("orders", 0, 5)
			nodetest.MustProduce(t, c.client, &kgo.Record{Topic: "orders", Timestamp: time.Now().Add(skew)})
			c.write("orders", 6, 10)
			time.Sleep(5 * time.Minute)
			body := fmt.Sprintf(`{"name":"then","fork_of":"orders","at":"%d"}`, time.Now().UnixMilli())
			if v := c.Change(t, "POST /v1/topics", body); hasNote(v.Notes, "clock") != noted || v.Restored != nil {
				t.Errorf("the result is %+v", v)
			}
			body = strings.Replace(body, "then", "again", 1) // the first fork has uploaded the records
			if v := c.Change(t, "POST /v1/topics?dry_run=true", body); hasNote(v.Notes, "clock") != noted {
				t.Errorf("the result of a dry run is %+v", v)
			}
		})
	}
}
