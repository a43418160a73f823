package table

import (
	"strings"
	"testing"

	"chronik/internal/base/compat"
)

// TestListsBeyondTheMemoryLimit: such a record keeps its row and its value, and a shorter list its
// column.
func TestListsBeyondTheMemoryLimit(t *testing.T) {
	const limit = 4 << 20
	numbers := func(n int) string { return `{"id": 1, "l": [` + strings.Repeat("7,", n-1) + "7]}" }
	for text, keepsOthers := range map[string]bool{
		"": true,
		"message M { int64 id = 1; repeated int32 l = 2; }":                        true,
		avroRecord("R", "id", `"long"`, "l", `{"type": "array", "items": "long"}`): false,
	} {
		bubble(t, func(t *testing.T) {
			f := newFeed(t, compat.Newest, "value", map[bool]string{true: "json", false: "registry"}[text == ""])
			f.kill(2)
			f.memory = limit
			f.start(2)
			f.send(text, numbers(limit/valueBytes/4), numbers(2*limit/valueBytes))
			rows := f.read(f.last(), f.last().Meta.Snapshot())
			short, long := rows[position{1, 0}], rows[position{1, 1}]
			if len(short["l.element"]) != limit/valueBytes/4 || short["kafka.value"] != nil {
				t.Errorf("%s: the short list has %d elements", text, len(short["l.element"]))
			}
			if long["l.element"] != nil || long["kafka.value"] == nil || (long["id"] != nil) != keepsOthers || f.status().Whole != 1 {
				t.Errorf("%s: the long list has %d elements, and the ID %v", text, len(long["l.element"]), long["id"])
			}
		})
	}
}
