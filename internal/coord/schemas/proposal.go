package schemas

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/coord/schemas/protobuf"
	"chronik/internal/coord/schemas/schema"
)

// Request is a schema that a client registers, looks up or checks, in the form of the REST API.
type Request struct {
	Text       string      `json:"schema"` // if empty, the latest version's text is used
	Type       schema.Type `json:"schemaType,omitempty"`
	References []Reference `json:"references,omitempty"`
	Metadata   *Metadata   `json:"metadata,omitempty"` // if nil, the latest version's is used; likewise RuleSet
	RuleSet    *RuleSet    `json:"ruleSet,omitempty"`
	ID         *int32      `json:"id,omitempty"`      // only in the mode Import
	Version    int32       `json:"version,omitempty"` // the version that the schema must have or get; may be Latest
	Normalize  bool        `json:"normalize,omitempty"`
	// SkipsEntries means that the client does not count the entries of Protobuf maps in its message
	// indexes.
	SkipsEntries bool `json:"skipsEntries,omitempty"`
	// Verbatim makes the mode Import accept the schema without checks, as another registry stored
	// it; see unparsed.go. The IDs after the schema's are left to that registry; see foreignRoom.
	Verbatim bool `json:"verbatim,omitempty"`
}

const noID = -1

// proposal is a parsed request, with a copy of the state that it depends on.
//
// Parsing a schema and comparing it with thousands of versions is slow, so it happens outside the
// shard. Meanwhile the subject can change: a proposal that was checked against version 3 must not
// become version 5 without being checked against version 4. The machine therefore accepts a
// proposal only if the copy still equals its state, and otherwise returns errChanged.
type proposal struct {
	subject    string
	versions   []Version // all versions of the subject
	config     Config
	mode       Mode
	referenced []Version
	newest     map[string]int32 // the latest version of each subject in referenced

	asked   Request       // the request, with its references' versions resolved and the text to be stored
	given   []Reference   // the references of asked before they were normalized
	parsed  schema.Schema // nil if the text cannot be parsed; see unparsed.go
	sent    *layouts      // the hashes of the request's original text, if spell has rewritten it
	invalid error         // why only an import may store the schema
	broken  error         // why only a verbatim import may store the schema
	schema  *Schema       // with the inherited metadata and rules
	id      int32         // the schema's ID, or noID
	version int32

	renumbered int32 // a version that differs only in its Protobuf message indexes, or 0
}

// propose parses a request into a proposal. The caller must hold a slot of Service.parsing.
func (v View) propose(subject string, r Request) (*proposal, error) {
	p := &proposal{subject: subject, asked: r, id: noID}
	source, err := v.gather(p)
	if err != nil {
		return nil, err
	}
	if source != nil {
		v.parseProposal(p, source)
	}
	p.broken = cmp.Or(r.RuleSet.Check(), p.broken)
	if err := v.spell(p, source); err != nil {
		return nil, err
	}
	if r.ID != nil && (*r.ID > 0 || *r.ID == 0 && p.mode == Import) {
		p.id = *r.ID
	}
	p.complete()
	return p, nil
}

// parseProposal sets p.parsed, and notes why the schema is invalid.
func (v View) parseProposal(p *proposal, source *schema.Source) {
	var err error
	source.Stored = p.mode == Import || source.Type == schema.Avro && isFalse(p.config.ValidateNewSchemas)
	if p.parsed, err = v.s.opts.Parse(source); err != nil {
		code := InvalidSchema
		if len(source.Text) > schema.TextBytesMax {
			code = TooLarge
		}
		if p.invalid = code.With("Invalid schema of type %s: %v", source.Type, err); !knownType(source.Type) {
			p.broken = p.invalid
		}
		// A producer must find its schema again after a move from a more tolerant registry.
		if !source.Stored && !errors.Is(err, schema.ErrLimit) {
			source.Stored = true
			p.parsed, err = v.s.opts.Parse(source)
		}
		if err != nil {
			p.parsed = nil
		}
	}
	if err := source.Conflict(); err != nil && p.mode != Import {
		p.invalid = InvalidSchema.With("Invalid schema of type %s: %v", source.Type, err)
	}
}

// spell sets the text and the references that a registration would store. A Protobuf text must
// number nested messages as the client does; see [protobuf.Schema.TextFor].
func (v View) spell(p *proposal, source *schema.Source) (err error) {
	r := &p.asked
	byClient := r.Normalize
	r.Normalize, p.given = p.mode != Import && (byClient || isTrue(p.config.Normalize)), r.References
	if p.mode == Import || p.parsed == nil { // keep the text, so that the GUID equals the other registry's
		return nil
	}
	if r.Text = p.parsed.Canonical(); r.Normalize {
		r.Text, r.References = p.parsed.Normalized(), sortedReferences(r.References)
	}
	s, ok := p.parsed.(*protobuf.Schema)
	if !ok {
		return nil
	}
	if text := s.TextFor(r.Normalize, byClient, r.SkipsEntries); text != r.Text {
		if !r.Normalize {
			p.sent = layoutsOf(s)
		}
		r.Text, source.Text, source.Stored = text, text, true
		if p.parsed, err = v.s.opts.Parse(source); err != nil {
			return InvalidSchema.With("The schema cannot be stored with this serializer's numbering of nested messages: %v", err)
		}
	}
	return nil
}

// gather copies into a proposal the parts of the state that it depends on. If the references
// cannot be resolved, the source is nil and p.broken has the reason.
func (v View) gather(p *proposal) (*schema.Source, error) {
	s := v.lock()
	defer v.unlock()
	p.versions, p.config, p.mode = copies(s.subjects[p.subject]), s.config(p.subject), s.mode(p.subject)
	r := &p.asked
	r.Verbatim = r.Verbatim && p.mode == Import
	if strings.TrimSpace(r.Text) == "" {
		latest := s.version(versionKey{p.subject, Latest})
		if latest == nil || r.Metadata == nil && r.RuleSet == nil {
			return nil, InvalidSchema.With(`Empty schema: the request needs the schema as a string in the field "schema".`)
		}
		r.Text, r.Type, r.References = latest.Text, latest.Type, latest.References
	}
	r.Type, r.References = cmp.Or(r.Type, schema.Avro), slices.Clone(r.References)
	r.Metadata, r.RuleSet = r.Metadata.merge(nil), r.RuleSet.merge(nil)
	p.newest = map[string]int32{}
	for i, ref := range r.References {
		target := s.version(ref.target(p.subject))
		if target == nil {
			continue
		}
		r.References[i].Version, p.referenced = target.Version, append(p.referenced, *target)
		p.newest[target.Subject] = cmp.Or(s.version(versionKey{target.Subject, Latest}), target).Version
	}
	source, err := s.source(p.subject, &Schema{Type: r.Type, Text: r.Text, References: r.References})
	p.broken = err
	return source, nil
}

// complete sets the version and the schema that a registration would store.
func (p *proposal) complete() {
	r, c := p.asked, p.config
	if p.version = 1; len(p.versions) > 0 {
		p.version = p.versions[len(p.versions)-1].Version + 1
	}
	p.schema = &Schema{Type: r.Type, References: r.References, Metadata: r.Metadata, RuleSet: r.RuleSet}
	if s := p.schema; p.mode != Import {
		if live := p.live(); len(live) > 0 {
			latest := live[len(live)-1]
			s.Metadata, s.RuleSet = cmp.Or(s.Metadata, latest.Metadata), cmp.Or(s.RuleSet, latest.RuleSet)
		}
		s.Metadata = c.DefaultMetadata.merge(s.Metadata).merge(c.OverrideMetadata)
		s.RuleSet = c.DefaultRuleSet.merge(s.RuleSet).merge(c.OverrideRuleSet)
		if r.Version != 0 || s.Metadata.property(versionProperty) != "" {
			s.Metadata = s.Metadata.merge(&Metadata{Properties: map[string]string{versionProperty: strconv.Itoa(int(p.version))}})
		}
	} else if r.Version > 0 {
		p.version = r.Version
	}
	p.schema.setText([]byte(r.Text))
}

func (p *proposal) live() []Version {
	return slices.DeleteFunc(slices.Clone(p.versions), func(v Version) bool { return v.Deleted })
}

// admit returns why the proposal cannot become a new version, apart from its compatibility.
func (p *proposal) admit() error {
	switch subject := describe(p.subject); {
	case p.broken != nil && !p.asked.Verbatim:
		return p.broken
	case p.invalid != nil && (p.mode != Import || p.id == noID):
		return p.invalid
	case p.mode == Import && p.id == noID:
		return NotPermitted.With("%s is in import mode: give the schema's id, or set the mode READWRITE.", subject)
	case p.mode != Import && p.mode != ReadWrite:
		return NotPermitted.With("%s is in the mode %s; to register schemas, set the mode READWRITE.", subject, p.mode)
	case p.mode != Import && p.id != noID:
		return NotPermitted.With("%s is not in import mode: omit the id, or set the mode IMPORT.", subject)
	case p.asked.Version < Latest:
		return InvalidVersion.With("The version %d is not valid; want 1 to %d.", p.asked.Version, math.MaxInt32)
	case p.version < 1:
		return NotPermitted.With("%s has used the highest version, %d; use another subject.", subject, math.MaxInt32)
	case p.asked.Version > 0 && p.asked.Version != p.version:
		return InvalidSchema.With("The next version of subject '%s' is %d, not %d.", p.subject, p.version, p.asked.Version)
	}
	for _, v := range p.referenced {
		if v.Deleted && p.mode != Import && !isFalse(p.config.ValidateNewSchemas) {
			return InvalidSchema.With("The schema refers to version %d of subject '%s', which is deleted.", v.Version, v.Subject)
		}
	}
	return nil
}
