package table

import (
	"strings"
	"testing"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/testing/clustertest"
)

// deleteBelow deletes the table's files whose names begin with a prefix.
func (f *feed) deleteBelow(prefix string) {
	var keys []string
	for o, err := range f.bucket.List(f.t.Context(), f.directory()+"/"+prefix, "") {
		if err != nil {
			f.t.Fatal(err)
		}
		keys = append(keys, o.Key)
	}
	if err := f.bucket.Delete(f.t.Context(), keys...); err != nil {
		f.t.Fatal(err)
	}
}

func TestDeletedTableStartsAnew(t *testing.T) {
	for _, whileWriting := range []bool{false, true} {
		bubble(t, func(t *testing.T) {
			f := newFeed(t, compat.Newest)
			f.send("", `{"n": 1}`)
			if whileWriting {
				f.mu.Lock()
				f.mu.delays = map[int32]time.Duration{1: 7 * time.Second}
				f.mu.Unlock()
			}
			f.send("", `{"n": 2}`)
			f.deleteBelow("")
			time.Sleep(time.Minute)
			f.want("n long", "n=1", "n=2")
			if s := f.status(); s.Damage != "" {
				t.Error(s.Damage)
			}
		})
	}
}

func TestPartlyDeletedTableIsReported(t *testing.T) {
	for _, prefix := range []string{"data/", "metadata/snap-"} {
		bubble(t, func(t *testing.T) {
			f := newFeed(t, compat.Newest)
			f.send("", `{"n": 1}`)
			f.deleteBelow(prefix)
			if prefix != "data/" {
				f.kill(1)
				f.start(1)
			}
			f.send("", `{"n": 2}`)
			if s := f.status(); !strings.Contains(s.Damage, f.directory()+"/"+prefix) {
				t.Errorf("without %s: %+v", prefix, s)
			}
			f.meta.Apply(clustertest.Configured("orders", map[string]string{config.TableKey: "none"}))
			time.Sleep(time.Second)
			f.deleteBelow("")
			f.meta.Apply(clustertest.Configured("orders", map[string]string{config.TableKey: config.TableIceberg}))
			f.send("")
			if f.want("n long", "n=1", "n=2"); f.status().Damage != "" {
				t.Error(f.status().Damage)
			}
		})
	}
}

// The file that a coordinator watches is merged, and swept days later.
func TestSweptFileIsNoDamage(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest, "interval.ms", "3600000")
		time.Sleep(time.Second)
		var first string
		for i := range 4 * 10 {
			f.send("", `{"n": 1}`)
			time.Sleep(6 * time.Hour)
			if i == 0 {
				first = f.last().Key(f.files(f.last(), f.last().Meta.Snapshot())[0].Path)
			}
			if s := f.status(); s.Damage != "" {
				t.Fatal(s.Damage)
			}
		}
		if _, err := f.bucket.Stat(t.Context(), first); err == nil {
			t.Error("the first file was not swept")
		}
	})
}
