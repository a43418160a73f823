package comparison

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/cli/bench/steady"
)

// Key identifies a row.
type Key struct {
	Nodes      int  `json:"nodes"`
	Partitions int  `json:"partitions"`
	Limited    bool `json:"limited_disk"`
	Rate       int  `json:"rate"` // records per second; 0 for the highest sustained rate
}

// String returns the name of the row.
func (k Key) String() string {
	name := fmt.Sprintf("%s, %s partitions, ", human.Count(k.Nodes, "node"), steady.Thousands(float64(k.Partitions)))
	if k.Rate == 0 {
		name += "sustained"
	} else {
		name += steady.Thousands(float64(k.Rate)) + "/s"
	}
	if k.Limited {
		name += ", limited disk"
	}
	return name
}

// Setup has the conditions of a row. A run measures a saved row again if they have changed.
type Setup struct {
	Build      string         `json:"build"` // identifies the binary of chronik
	Peer       string         `json:"peer"`  // the name of the other product; "" without one
	Machine    string         `json:"machine"`
	Disk       string         `json:"disk"` // identifies the file system; not printed
	Counter    steady.Counter `json:"counter"`
	Duration   time.Duration  `json:"duration_ns"` // of a run at a fixed rate
	Sustain    time.Duration  `json:"sustain_ns"`  // of the run that confirms a sustained rate
	Rounds     int            `json:"rounds"`      // of each fixed rate
	MaxForeign float64        `json:"max_foreign"` // share of the machine's CPU time

	Sync    string `json:"sync,omitempty"`     // log.sync of chronik; "" for the default
	WALDisk string `json:"wal_disk,omitempty"` // the block device of chronik's WALs; "" unless they have their own
}

// enforced reports whether the kernel can limit the disk of a node. Version 1 of cgroups does not
// throttle background writeback, so it would slow down only a product that syncs.
func (s Setup) enforced() bool { return s.Counter == steady.CgroupV2 }

func (s Setup) products() []string {
	if s.Peer == "" {
		return []string{"chronik"}
	}
	return []string{"chronik", s.Peer}
}

// Row compares the products under one load.
type Row struct {
	Key
	Setup Setup     `json:"setup"`
	At    time.Time `json:"at"`
	Sides []Side    `json:"sides"` // chronik, and the other product if there is one
}

// Side is the result of one product in a row.
type Side struct {
	Run       *Result `json:"run"` // nil if the search has found no sustained rate
	Sustained bool    `json:"sustained"`
	// Failed is the lowest rate that has failed in a search. It is 0 if the space on the disk has
	// ended the search first.
	Failed int    `json:"failed_rate,omitempty"`
	Flaw   string `json:"flaw,omitempty"` // why the row is not published
}

// flaw returns why the row is not published, or "".
func (r *Row) flaw() string {
	for i, s := range r.Sides {
		if s.Flaw != "" {
			return r.Setup.products()[i] + ": " + s.Flaw
		}
	}
	return ""
}

// Results are the rows of one or more runs.
type Results struct {
	Rows    []Row     `json:"rows"`
	Targets []Verdict `json:"targets"` // derived from Rows
}

// ReadResults reads a file of [Results.Save]. A file that does not exist has no rows.
func ReadResults(file string) (*Results, error) {
	r := &Results{}
	data, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err != nil {
		return nil, fmt.Errorf("%w; name another file", err)
	}
	if json.Unmarshal(data, r) != nil || len(r.Rows) == 0 || slices.ContainsFunc(r.Rows, Row.incomplete) {
		return nil, fmt.Errorf("%s is damaged, or has no results of bench suite; name another file", file)
	}
	return r, nil
}

func (r Row) incomplete() bool {
	return len(r.Sides) != len(r.Setup.products()) ||
		slices.ContainsFunc(r.Sides, func(s Side) bool { return s.Run == nil && (s.Sustained || r.Rate > 0) })
}

// Save replaces a file with the results as JSON. An interruption leaves the former content.
func (r *Results) Save(file string) error {
	r.Targets = judge(r.Rows)
	data, err := json.MarshalIndent(r, "", " ")
	if err == nil {
		err = os.WriteFile(file+".new", append(data, '\n'), 0o644)
	}
	if err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}

// find returns the row of a key if it was measured under this setup, or nil.
func (r *Results) find(k Key, s Setup) *Row {
	if i := slices.IndexFunc(r.Rows, func(row Row) bool { return row.Key == k && row.Setup == s }); i >= 0 {
		return &r.Rows[i]
	}
	return nil
}

// put adds a row in place of those with its key. A disturbed run does not replace a published row.
func (r *Results) put(row Row) {
	r.Rows = append(slices.DeleteFunc(r.Rows, func(old Row) bool {
		return old.Key == row.Key && (row.flaw() == "" || old.flaw() != "")
	}), row)
	disk := map[bool]int{true: 1}
	slices.SortStableFunc(r.Rows, func(a, b Row) int {
		return cmp.Or(b.Nodes-a.Nodes, a.Partitions-b.Partitions, disk[a.Limited]-disk[b.Limited], a.Rate-b.Rate)
	})
}
