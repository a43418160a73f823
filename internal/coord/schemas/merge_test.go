package schemas

import (
	"fmt"
	"reflect"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// foreignRecord has the layout of Redpanda's registry.
func foreignRecord(seq int, subject string, id int, text, references string) coordinator.Record {
	return coordinator.Record{
		Key:   fmt.Appendf(nil, `{"keytype":"SCHEMA","subject":%q,"version":1,"magic":1,"seq":%d,"node":0}`, subject, seq),
		Value: fmt.Appendf(nil, `{"subject":%q,"version":1,"id":%d,"references":[%s],"schema":%q,"deleted":false}`, subject, id, references, text),
	}
}

func TestPlanMerge(t *testing.T) {
	ours, theirs := NewForeign(DefaultContext), NewForeign(DefaultContext)
	ours.Apply(0, foreignRecord(0, "own", 1, `"int"`, ""))
	for offset, rec := range []coordinator.Record{
		foreignRecord(0, "base", 1, `"long"`, ""),
		foreignRecord(1, "uses", 2, `"B"`, `{"name":"B","subject":"base","version":1}`),
		foreignRecord(2, "indirect", 3, `"U"`, `{"name":"U","subject":"uses","version":1}`),
		foreignRecord(3, "free", 4, `"string"`, ""),
		foreignRecord(3, "loser", 5, `"bytes"`, ""), // of two nodes that have written together
		{Key: []byte(`{"keytype":"MODE","magic":0}`), Value: []byte(`{"mode":"READONLY"}`)},
		{Key: []byte("no JSON")},
	} {
		theirs.Apply(kafka.Offset(offset), rec)
	}
	m := planMerge(ours.state, theirs.state, true)
	want := map[string][]string{
		"their IDs belong to other schemas here":     {"base version 1 (ID 1)"},
		"they refer to a version that is not copied": {"uses version 1 (ID 2)", "indirect version 1 (ID 3)"},
	}
	if !reflect.DeepEqual(m.Conflicts, want) || len(m.change.Records) != 1 || m.change.Highest[DefaultContext] != 4+foreignRoom || theirs.Invalid != 1 {
		t.Fatalf("%+v, %d invalid", m, theirs.Invalid)
	}
	ours.Apply(1, m.change.Records[0])
	if again := planMerge(ours.state, theirs.state, true); len(again.change.Records) > 0 || ours.state.version(versionKey{"free", 1}).ID != 4 {
		t.Errorf("after the merge: %+v", again)
	}
}
