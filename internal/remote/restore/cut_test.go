package restore

import (
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/history"
	"chronik/internal/remote/ownership"
)

// The offsets of a restore are those of the cut, whether a report is older or newer than it.
func TestOffsetsOfCut(t *testing.T) {
	plain := backup.Offset{Topic: "t", Offset: 3, Committed: 3}
	by := func(n kafka.Offset, before *backup.Offset) backup.Offset {
		return backup.Offset{Topic: "t", Offset: n, Committed: int64(n), Decision: record.Decision{Cluster: 1, Offset: n}, Before: before}
	}
	cut := &backup.Cut{Began: 100, Decided: record.Decisions{{Cluster: 1, Offset: 25}}, Groups: []backup.Group{{ID: "g", Offsets: []backup.Offset{by(20, &plain)}}}}
	for name, c := range map[string]struct {
		cut      *backup.Cut
		reported []backup.Offset
		cuts     bool
		want     kafka.Offset
	}{
		"the report is older":      {cut, []backup.Offset{by(10, &plain)}, true, 20},
		"the report is newer":      {cut, []backup.Offset{by(30, &plain)}, true, 20},
		"the report lacks it":      {cut, nil, true, 20},
		"a later plain commit":     {cut, []backup.Offset{{Topic: "t", Offset: 1, Committed: 40}}, true, 1},
		"no cut":                   {nil, []backup.Offset{by(30, &plain)}, true, 3},
		"no cut and no offset":     {nil, []backup.Offset{by(30, nil)}, true, 0},
		"deleted after publishing": {cut, nil, false, 0},
	} {
		reports := []*backup.Report{{Written: 200, Cuts: c.cuts, Groups: []backup.Group{{ID: "g", Offsets: c.reported}}}}
		if got := append(merge(limitToCut(c.cut, reports)).offsets["g"], backup.Offset{})[0].Offset; got != c.want {
			t.Errorf("%s: offset %d, want %d", name, got, c.want)
		}
	}
}

// The result says when transactions may not be whole.
func TestDoubtsAboutTransactions(t *testing.T) {
	packs := history.Packs{{}: nil}
	for want, c := range map[string]struct {
		s    source
		done Outcome
	}{
		"":                 {source{cut: &backup.Cut{}, packs: packs}, Outcome{}},
		"below level 12":   {source{uncut: true, packs: packs}, Outcome{}},
		"did not publish":  {source{uncut: true}, Outcome{}},
		"did not publish ": {source{uncut: true, cut: &backup.Cut{}, packs: packs}, Outcome{}},
		"them: orders":     {source{cut: &backup.Cut{}, packs: packs}, Outcome{Partial: []string{"orders", "orders"}}},
	} {
		r := &Result{Reported: 9}
		c.s.saved, c.done.Decided = &ownership.Entry{Transactions: "01"}, new(int64(7))
		c.s.accountTransactions(r, c.done)
		if notes := strings.Join(r.Notes, "\n"); !strings.Contains(notes, want) || len(r.Notes) != min(len(want), 1) || r.Reported != 7 {
			t.Errorf("notes %q, reported %d; want %q", notes, r.Reported, want)
		}
	}
}

// A node that does not publish uploads commits that no cut has, and no pack shows them.
func TestDoubtsAboutOneNode(t *testing.T) {
	for name, c := range map[string]struct {
		cut   *backup.Cut
		notes int
	}{
		"it never published":  {nil, 1},
		"it has stopped":      {&backup.Cut{Began: 100}, 1},
		"it was lost earlier": {&backup.Cut{Began: 250}, 0},
	} {
		s, r := &source{saved: &ownership.Entry{Transactions: "01"}, img: metadata.Empty(), cut: c.cut}, &Result{}
		s.report([]*backup.Report{{Node: 3, Written: 200, Unpublished: true}, {Node: 1, Written: 300, Cuts: true}})
		s.packs = history.Packs{{}: nil}
		s.accountTransactions(r, Outcome{})
		if len(r.Notes) != c.notes {
			t.Errorf("%s: notes %q, want %d", name, r.Notes, c.notes)
		}
	}
}
