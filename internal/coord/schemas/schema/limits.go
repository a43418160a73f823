package schema

import (
	"cmp"
	"fmt"
	"slices"
)

// The limits of schemas.
const (
	TextBytesMax      = 1 << 20 // the size of one schema
	TotalBytesMax     = 8 << 20 // the size of a schema with all its references
	NestingMax        = 256     // levels of brackets in a text
	NameBytesMax      = 1024    // the length of a fully qualified name in Avro or Protobuf
	ReferencesMax     = 1000    // the number of direct and indirect references
	ReferenceDepthMax = 100     // the length of a chain of references
	StepsMax          = 1 << 20 // the steps of one comparison
	ProblemsMax       = 100     // the problems that one comparison reports
)

// The limits of payloads.
const (
	ValueDepthMax = 1000      // levels of values within values
	JSONBytesMax  = 128 << 20 // the size of one payload as JSON
)

// Limit returns an error that wraps ErrLimit.
func Limit(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrLimit, fmt.Sprintf(format, args...))
}

// CheckName returns an error for a name that is too long. Each declaration within a scope gets a
// copy of the scope's name, so without a limit a small text can take gigabytes.
func CheckName(name string) error {
	if len(name) > NameBytesMax {
		return Limit("the name %.60q... has more than %d bytes", name, NameBytesMax)
	}
	return nil
}

// Flatten returns the direct and indirect references, each after the references that it needs. Of
// several with one name, only the first is returned. The error wraps ErrLimit if the texts or the
// references exceed their limits.
func (s *Source) Flatten() ([]Reference, error) {
	f, err := s.flatten()
	if err != nil {
		return nil, err
	}
	return f.all, nil
}

// Conflict returns an error if direct or indirect references have one name and different texts.
// Libraries disagree about which of them counts, and so read different values from one record.
func (s *Source) Conflict() error {
	f, _ := s.flatten() // parsing reports the error
	return f.conflict
}

func (s *Source) flatten() (*flattener, error) {
	f := &flattener{heights: map[*Source]int{}, names: map[string]use{}}
	_, err := f.visit(s)
	return f, err
}

// use is a reference from one schema to another.
type use struct{ from, to *Source }

func (u use) String() string {
	return cmp.Or(u.to.Origin, "one text") + " in " + cmp.Or(u.from.Origin, "this schema")
}

type flattener struct {
	all      []Reference
	chain    []*Source       // from the root to the source being visited
	heights  map[*Source]int // the longest chain of references below each finished source
	names    map[string]use
	conflict error
	bytes    int
}

func (f *flattener) visit(s *Source) (height int, err error) {
	height, done := f.heights[s]
	if slices.Contains(f.chain, s) {
		return 0, Limit("the references are circular")
	}
	if len(f.chain)+height > ReferenceDepthMax {
		return 0, Limit("a chain of references is longer than %d", ReferenceDepthMax)
	}
	if done {
		return height, nil
	}
	if len(s.Text) > TextBytesMax {
		return 0, Limit("the schema has %d bytes, more than %d; split it with references", len(s.Text), TextBytesMax)
	}
	if f.bytes += len(s.Text); f.bytes > TotalBytesMax {
		return 0, Limit("the schema and its references have more than %d bytes", TotalBytesMax)
	}
	f.chain = append(f.chain, s)
	for _, r := range s.References {
		if r.Source == nil {
			return 0, fmt.Errorf("the reference %s has no schema", r.Name)
		}
		below, err := f.visit(r.Source)
		if err != nil {
			return 0, err
		}
		height = max(height, below+1)
		if first, known := f.names[r.Name]; !known {
			f.names[r.Name], f.all = use{s, r.Source}, append(f.all, r)
		} else if f.conflict == nil && first.to != r.Source && first.to.Text != r.Source.Text {
			f.conflict = fmt.Errorf("the reference %.200q is %v, but %v; make both refer to the same version",
				r.Name, first, use{s, r.Source})
		}
		if max(len(f.all), len(f.heights)) > ReferencesMax {
			return 0, Limit("the schema has more than %d references", ReferencesMax)
		}
	}
	f.heights[s], f.chain = height, f.chain[:len(f.chain)-1]
	return height, nil
}

// Budget is the work, in steps, that is left for checking several payloads. A step is about the
// work for one byte of JSON. A check that exceeds the budget fails, and leaves it negative.
type Budget int64

// Unlimited is a budget that leaves only the limits of each payload.
const Unlimited Budget = 1 << 60

// Spend takes steps from the budget. The error wraps ErrLimit.
func (b *Budget) Spend(steps int) error {
	if *b -= Budget(steps); *b < 0 {
		return Limit("the payloads take too many steps")
	}
	return nil
}
