package latest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"chronik/internal/base/memory"
	"chronik/internal/base/record"
	"chronik/internal/remote/bucket"
	"chronik/internal/views/table/datafile"
	"chronik/internal/views/table/iceberg"
	"chronik/internal/views/table/registry"
	"chronik/internal/views/table/schema"
)

// stateProperty is the second table's State, as JSON.
const stateProperty = "chronik.latest"

// State is what a version of the second table says about itself.
type State struct {
	// Revision, Sequence and Records describe the snapshot of the first table that it has read.
	Revision string `json:"revision"`
	Sequence int64  `json:"sequence"`
	Records  int64  `json:"records"`
	// Read has the offset after the last row that was read of each partition. The first table's own
	// offsets would not do: they can go back without a change of its rows, if the topic loses
	// records that were aborted.
	Read map[int32]int64 `json:"read,omitempty"`
	// DeletedUntil is at least the timestamp of each tombstone that is the latest row of its key.
	DeletedUntil int64 `json:"deleted_until"`
	// Registry says that keys are compared without the IDs of their schemas.
	Registry   bool        `json:"registry,omitempty"`
	KeySchemas []KeySchema `json:"key_schemas,omitempty"`

	// Keyless counts the rows that were left out because they have no key.
	Keyless int64 `json:"keyless,omitempty"`
	// Gaps is Round.Gaps, and Doubtful counts the rows before them, whose keys may be deleted.
	Gaps     map[int32]int64 `json:"gaps,omitempty"`
	Doubtful int64           `json:"doubtful,omitempty"`
	// Split has the IDs of versions of a key schema whose keys differ, if each of them has rows.
	Split []uint32 `json:"split,omitempty"`
}

// StateOf returns the state of a second table. It is zero if the table has none.
func StateOf(t *iceberg.Table) State {
	var s State
	if json.Unmarshal([]byte(t.Meta.Properties[stateProperty]), &s) != nil {
		return State{}
	}
	return s
}

// Host is what a round needs of its node.
type Host struct {
	Bucket bucket.Bucket
	Codecs *record.Codecs // may be nil
	Memory memory.Limit
	// FileBytes is the size up to which files are combined.
	FileBytes int64
	// Step runs the work on about one file, when the node has room for it.
	Step func(ctx context.Context, work func(context.Context) error) error
	// Reserve waits until the round may keep many keys in memory, or only few.
	Reserve func(ctx context.Context, many bool) (release func(), err error)
	// Upload creates a data file.
	Upload func(ctx context.Context, key string, f *datafile.File) (*iceberg.DataFile, error)
	// Now returns the time for a commit, or an error if the node must not commit.
	Now func() (time.Time, error)
}

// Round brings the second table up to date with one version of the first. First must have been
// loaded after Second: an older one would look like a rollback.
type Round struct {
	Host
	First, Second *iceberg.Table
	Topic         string
	// Properties are stored in the second table.
	Properties map[string]string
	// Gaps has, for some partitions, an offset below which the first table may lack tombstones.
	Gaps map[int32]int64
	// Schemas is nil unless the topic's records have schemas in a registry.
	Schemas *registry.Decoders
	// KeysMax overrides the number of keys that are in memory at once, unless it is 0.
	KeysMax int

	before, after State
	reader        *datafile.Reader
	keys          *identities
	files         []*file // all that the round knows; a row refers to its file by index
	byKey         map[string]*file
	own           []*file // of the second table
	added         []iceberg.DataFile
	gone          map[string]bool
}

// ErrDamaged is wrapped by the error of a round that cannot read the second table. The next one
// should get [iceberg.Table.Anew].
var ErrDamaged = errors.New("a file of the table of latest rows is lost or damaged")

// Rebuilds reports whether the round has to begin with an empty table.
func (r *Round) Rebuilds() bool {
	s, first := StateOf(r.Second), r.First.Meta
	return s.Revision != first.Revision() || s.Sequence > first.LastSequenceNumber || r.Second.Moved() ||
		s.Registry != (r.Schemas != nil)
}

// Needed reports whether the round would change anything. The first table's merges do not.
func (r *Round) Needed() bool {
	s, first, second := StateOf(r.Second), r.First.Meta, r.Second.Meta
	for name, value := range r.Properties {
		if second.Properties[name] != value {
			return true
		}
	}
	return r.Rebuilds() || s.Records != first.Total("total-records") || !maps.Equal(s.Gaps, r.Gaps) ||
		second.CurrentSchemaID != first.CurrentSchemaID
}

// Run returns the new version of the second table. The error is iceberg.ErrLost if another writer
// was first.
func (r *Round) Run(ctx context.Context) (*iceberg.Table, error) {
	r.begin()
	if err := r.prepare(ctx); err != nil {
		// No commit can name these files, and a round that fails again and again would pile them
		// up.
		_ = r.discard(ctx, r.added) // otherwise they are deleted after the next commit
		return nil, err
	}
	state, err := json.Marshal(r.after)
	if err != nil {
		return nil, err
	}
	now, err := r.Now()
	if err != nil {
		return nil, err
	}
	properties := map[string]string{stateProperty: string(state)}
	maps.Copy(properties, r.Properties)
	ctx, cancel := context.WithTimeout(ctx, metadataMax)
	defer cancel()
	change := iceberg.Change{Schema: r.First.Meta.Schema(), Properties: properties, Now: now}
	return r.Second.Exchange(ctx, r.gone, r.added, change)
}

// metadataMax bounds the time for reading or writing a table's manifests.
const metadataMax = 10 * time.Minute

func (r *Round) begin() {
	r.before = StateOf(r.Second)
	if r.Rebuilds() {
		r.Second = r.Second.Anew()
		r.before = State{DeletedUntil: math.MinInt64, KeySchemas: r.before.KeySchemas}
	}
	first := r.First.Meta
	r.after = State{
		Revision: first.Revision(), Sequence: first.LastSequenceNumber, Records: first.Total("total-records"),
		Read: map[int32]int64{}, DeletedUntil: r.before.DeletedUntil, Registry: r.Schemas != nil,
		Keyless: r.before.Keyless, Gaps: r.Gaps,
	}
	maps.Copy(r.after.Read, r.before.Read)
	r.reader = datafile.NewReader(r.Codecs)
	r.keys = newIdentities(r.Schemas, r.Topic, r.before.KeySchemas)
	r.byKey, r.gone = map[string]*file{}, map[string]bool{}
}

// prepare writes the data files, and completes the state.
func (r *Round) prepare(ctx context.Context) error {
	fresh, err := r.filesOf(ctx, r.First, r.before.Sequence)
	if err != nil {
		return err
	}
	if r.own, err = r.filesOf(ctx, r.Second, 0); iceberg.Unreadable(ctx, err) {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	} else if err != nil {
		return err
	}
	if err := r.choose(ctx, fresh); err != nil {
		return err
	}
	if err := r.rewrite(ctx); err != nil {
		return err
	}
	err = r.audit(ctx)
	r.after.KeySchemas = r.keys.known
	return err
}

// file is a data file of either table.
type file struct {
	key         string
	index       int32 // in Round.files
	bytes, rows int64
	newest      int64 // no row has a later timestamp
	own         bool  // it belongs to the second table
	// marked has the rows to drop if the file is own, and else those to add.
	marked rowSet
}

// filesOf returns the files that a table has got after a sequence number.
func (r *Round) filesOf(ctx context.Context, t *iceberg.Table, after int64) (files []*file, err error) {
	ctx, cancel := context.WithTimeout(ctx, metadataMax)
	defer cancel()
	var outside error
	err = t.EachFile(ctx, after, func(d *iceberg.DataFile) {
		if t.Key(d.Path) == "" {
			outside = fmt.Errorf("%s: %w", d.Path, iceberg.ErrOutside)
		}
		files = append(files, r.fileOf(t, d))
	})
	return files, cmp.Or(err, outside)
}

func (r *Round) fileOf(t *iceberg.Table, d *iceberg.DataFile) *file {
	key := t.Key(d.Path)
	if f := r.byKey[key]; f != nil {
		return f
	}
	f := &file{key: key, index: int32(len(r.files)), bytes: d.Bytes, rows: d.Records, own: t == r.Second}
	// Each row has one of the two columns. A file without any bound can have any timestamp.
	f.newest = iceberg.Bound(d.UpperBounds, schema.MillisID, math.MinInt64)
	if micros := iceberg.Bound(d.UpperBounds, schema.TimestampID, math.MinInt64); micros != math.MinInt64 {
		f.newest = max(f.newest, micros/1000)
	} else if f.newest == math.MinInt64 {
		f.newest = math.MaxInt64
	}
	r.files, r.byKey[key] = append(r.files, f), f
	return f
}

// discard deletes files that this round has written and will not commit.
func (r *Round) discard(ctx context.Context, files []iceberg.DataFile) error {
	if len(files) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, metadataMax)
	defer cancel()
	var keys []string
	for i := range files {
		keys = append(keys, r.Second.Key(files[i].Path))
	}
	return r.Bucket.Delete(ctx, keys...)
}

// audit looks for rows that may be wrong: those before a gap, and those of a key schema's versions
// whose keys differ. Most tables have neither, and are not read.
func (r *Round) audit(ctx context.Context) error {
	if len(r.Gaps) == 0 && len(r.keys.known) < 2 {
		return nil
	}
	used := map[usage]bool{}
	for _, f := range r.own {
		var doubtful int64
		err := r.scan(ctx, f, func() { doubtful = 0 }, func(_ int32, row *datafile.Keyed, id identity) {
			if len(r.Gaps) > 0 && row.Offset < r.Gaps[row.Partition] {
				doubtful++
			}
			if id.usage.schema > 0 && !used[id.usage] {
				used[id.usage] = true
			}
		})
		if err != nil {
			return err
		}
		r.after.Doubtful += doubtful
	}
	r.after.Split = r.keys.split(slices.Collect(maps.Keys(used)))
	return nil
}
