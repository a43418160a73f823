package table

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"
)

func TestLatestKeysWithSchemas(t *testing.T) {
	keySchema := func(name, fields string) string {
		return fmt.Sprintf(`{"type": "record", "name": %q, "fields": [%s]}`, name, fields)
	}
	const id, documented = `{"name": "id", "type": "long"}`, `{"name": "id", "type": "long", "doc": "x", "default": 0}`
	key := func(schema uint32, n int64) string {
		return string(binary.AppendVarint(binary.BigEndian.AppendUint32([]byte{0}, schema), n))
	}
	for name, c := range map[string]struct {
		before, after string // the schemas 1 and 2
		n             int64  // from 8,192 on, a key has 8 bytes
		rows          int
		split         []uint32
	}{
		"a new default":        {keySchema("K", id), keySchema("K", documented), 7, 1, nil},
		"another record":       {keySchema("K", id), keySchema("L", id), 7, 2, nil},
		"another field":        {keySchema("K", id), keySchema("K", `{"name": "no", "type": "long"}`), 7, 2, []uint32{1, 2}},
		"Debezium's 8 bytes":   {keySchema("orders.Key", id), keySchema("orders.Key", documented), 10_001, 1, nil},
		"8 bytes, or a number": {keySchema("K", id), keySchema("K", documented), 10_001, 2, []uint32{1, 2}},
		"no such schemas":      {"", "", 7, 2, nil},
	} {
		bubble(t, func(t *testing.T) {
			h := newKeyed(t, 1, "5000")
			h.configure("chronik.table.value", "registry")
			registry := &schemas{texts: map[uint32]string{1: c.before, 2: c.after}}
			h.schemas = registry
			h.produce(1, keyed(key(1, c.n), "old"))
			h.start(1)
			time.Sleep(time.Minute)
			h.kill(1)
			delete(registry.texts, 1) // the table remembers it
			newer := keyed(key(2, c.n), "new")
			newer.Timestamp++
			h.produce(0, newer)
			n := h.start(1)
			time.Sleep(time.Minute)
			last := h.second()
			rows, err := h.latestRows(last, last.Meta.Snapshot())
			_, hasNewer := rows[string(newer.Key)]
			if split := n.Statuses()[0].Latest.Split; err != nil || len(rows) != c.rows || !hasNewer || !slices.Equal(split, c.split) {
				t.Errorf("%s: keys %x (%v), split %v; want %d keys, split %v", name, slices.Collect(maps.Keys(rows)), err, split, c.rows, c.split)
			}
			h.produce(1, keyed(key(1, c.n), ""))
			time.Sleep(time.Minute)
			if s := n.Statuses()[0].Latest; s.Rows != 1 || s.Split != nil {
				t.Errorf("%s: after an earlier tombstone for the old key: %+v", name, s)
			}
		})
	}
}
