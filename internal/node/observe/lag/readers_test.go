package lag

import (
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/group"
	"chronik/internal/node/http/api"
)

// A record is called waiting only if the leader's list of locks proves it.
func TestLocksThatAreNotListed(t *testing.T) {
	listed := []Lock{{Oldest{Offset: 20, Deliveries: 1, Member: []byte("m")}, 25}}
	for name, c := range map[string]struct {
		window Window
		offset kafka.Offset
		want   string
	}{
		"listed":           {Window{End: 50, Locked: 9, Locks: listed}, 24, api.ReaderLocked},
		"all are listed":   {Window{End: 50, Locked: 5, Locks: listed}, 25, api.ReaderWaiting},
		"before the list":  {Window{End: 50, Locked: 9, Locks: listed}, 19, api.ReaderWaiting},
		"after a cut list": {Window{End: 50, Locked: 9, Locks: listed}, 25, api.ReaderUnfinished},
		"after the window": {Window{End: 50, Locked: 9}, 50, api.ReaderWaiting},
		"not stored yet":   {Window{Start: 10, End: 50}, 9, api.ReaderUnfinished},
	} {
		r := api.RecordReader{State: api.ReaderUnfinished}
		if (Place{Offset: c.offset}).live(&r, &c.window, &group.View{}); r.State != c.want {
			t.Errorf("%s: %s, want %s", name, r.State, c.want)
		}
	}
}
