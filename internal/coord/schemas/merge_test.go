package schemas

import (
	"fmt"
	"reflect"
	"strings"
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
	m := planMerge(ours.state, theirs.state, true, 4096)
	want := map[string][]string{
		"their IDs belong to other schemas here":     {"base version 1 (ID 1)"},
		"they refer to a version that is not copied": {"uses version 1 (ID 2)", "indirect version 1 (ID 3)"},
	}
	if !reflect.DeepEqual(m.Conflicts, want) || len(m.change.Records) != 1 || m.change.Highest[DefaultContext] != 4+foreignRoom || theirs.Invalid != 1 {
		t.Fatalf("%+v, %d invalid", m, theirs.Invalid)
	}
	ours.Apply(1, m.change.Records[0])
	if again := planMerge(ours.state, theirs.state, true, 4096); len(again.change.Records) > 0 || ours.state.version(versionKey{"free", 1}).ID != 4 {
		t.Errorf("after the merge: %+v", again)
	}
}

func TestMergeCopiesAllThatFits(t *testing.T) {
	r, theirs := newRig(t), NewForeign(DefaultContext)
	for offset, rec := range []coordinator.Record{
		foreignRecord(0, "a", 1, `["B"]`, `{"name":"B","subject":"b","version":1}`),
		foreignRecord(1, "b", 2, `["A"]`, `{"name":"A","subject":"a","version":1}`),
		foreignRecord(2, "large", 3, strings.Repeat(" ", 4096)+`"int"`, ""),
		foreignRecord(3, "uses", 4, `"L"`, `{"name":"L","subject":"large","version":1}`),
		{Key: []byte(`{"keytype":"CONFIG","subject":"a","magic":0}`), Value: []byte(`{"defaultRuleSet":{"domainRules":[{"name":"r"}]}}`)},
	} {
		theirs.Apply(kafka.Offset(offset), rec)
	}
	m := planMerge(r.m.state, theirs.state, true, r.m.recordMax())
	r.must(r.do(func(tx *coordinator.Tx) error { return r.m.merge(tx, &m.change) }))
	again := planMerge(r.m.state, theirs.state, true, r.m.recordMax())
	if want := []string{"large version 1 (ID 3)", "uses version 1 (ID 4)"}; !reflect.DeepEqual(again.TooLarge, want) ||
		len(again.Present) != 2 || len(again.Conflicts)+len(again.change.Records) > 0 || r.m.config("a").DefaultRuleSet == nil {
		t.Errorf("after the merge: %+v", again)
	}
}
