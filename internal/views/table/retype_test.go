package table

import (
	"fmt"
	"strings"
	"testing"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/views/table/schema"
)

// The old column of a rewritten string has all of its texts, so a mistaken declaration can be
// undone.
func TestDeclaredStringUndoesRewrite(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest)
		f.send("", `{"zip": "007", "at": "1970-01-01T01:00:01+01", "l": ["1970-01-03"]}`)
		f.declare("zip decimal(5,0), at timestamptz, l list<date>")
		f.send("")
		f.send("", `{"zip": "W1A", "at": "1970-01-01T00:00:00.000002003Z", "l": ["soon"]}`)
		const types = "zip string, at string, l list<string>"
		after := &config.Topic{TableValue: config.TableJSON, TableSchema: types}
		notes := strings.Join(Preview(f.last().Meta.Schema(), f.settings(), after, true), "\n")
		if !strings.Contains(notes, "the column zip changes from decimal(5, 0) to string") {
			t.Errorf("the preview is %q", notes)
		}
		f.declare(types)
		f.send("")
		f.send("", `{"zip": "010", "at": "1970-01-01T00:00:02Z", "l": ["1970-01-02"]}`)
		f.wantSplits("[]")
		last := f.last()
		rows := f.read(last, last.Meta.Snapshot())
		for column, want := range map[string]string{
			"zip":              "[007] [W1A] [010]",
			"zip_decimal":      "[7] [] [10]",
			"zip_decimal_2":    "[7] [] [10]",
			"at":               "[1970-01-01T01:00:01+01] [1970-01-01T00:00:00.000002003Z] [1970-01-01T00:00:02Z]",
			"at_timestamptz_2": "[1000000] [2] [2000000]",
			"l.element":        "[1970-01-03] [soon] [1970-01-02]",
			"l_list.element":   "[2] [] [1]",
		} {
			got := fmt.Sprint(rows[position{1, 0}][column], rows[position{1, 1}][column], rows[position{1, 2}][column])
			if got != want {
				t.Errorf("%s has %s, want %s", column, got, want)
			}
		}
	})
}

func TestPreviewDuringRewrite(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, beforeRewrites)
		f.send("", `{"p": 1}`)
		f.send("", `{"p": 1.5}`)
		waiting := f.last().Meta.Schema()
		for columns, want := range map[*schema.Schema]string{
			waiting:                               "changes from long to decimal(9, 2)",
			waiting.BeginRewrites(schema.Rules{}): "changes from double to decimal(9, 2)",
		} {
			after := &config.Topic{TableValue: config.TableJSON, TableSchema: "p decimal(9,2)"}
			notes := Preview(columns, f.settings(), after, true)
			if len(notes) != 1 || !strings.Contains(notes[0], want) {
				t.Errorf("the preview is %q, want %q", notes, want)
			}
			if notes := Preview(columns, f.settings(), f.settings(), true); notes != nil {
				t.Errorf("without a change, the preview is %q", notes)
			}
		}
	})
}
