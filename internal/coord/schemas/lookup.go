package schemas

import (
	"cmp"
	"context"
	"crypto/md5"
	"reflect"
	"slices"
	"strconv"

	"chronik/internal/coord/schemas/schema"
)

// This file decides whether a subject already has the schema of a request.

// layouts are hashes of a schema's text in several forms, such as canonical and normalized. The
// search for an existing version compares them; see [schema.Identity].
type layouts struct {
	canonical, plain, normalized, indexes [md5.Size]byte
	schema.Numbering
}

func layoutsOf(parsed schema.Schema) *layouts {
	sum, id := func(text string) [md5.Size]byte { return md5.Sum([]byte(text)) }, parsed.Identity()
	return &layouts{sum(parsed.Canonical()), sum(id.Plain), sum(id.Normalized), sum(id.Indexes), id.Numbering}
}

// purpose says what the caller will do if the look-up finds nothing.
type purpose uint8

const (
	toRegister purpose = iota // without a match, the schema becomes a new version
	toFind                    // without a match, the producer that asked fails
)

// mayUse reports whether a request may get the ID of a version that differs at most in the indexes
// of its Protobuf messages.
//
// The client that sent the request will write message indexes in its own numbering. So if the
// version numbers its messages differently, a registration creates a new version. A look-up cannot
// create one, so it also accepts a version whose indexes chronik does not trust. Because Java's
// deserializer does trust them, that is allowed in only two cases: either the request asks for
// normalization, in which case Confluent's registry finds the version too, or the messages
// concerned are only parts of others.
func (want *layouts) mayUse(has *layouts, normalize bool, why purpose) bool {
	switch open := has.Entries == schema.EntriesOpen; {
	case want.indexes == has.indexes && want.Entries == schema.EntriesOpen:
		// Go's serializer sends the maps first, wherever the source file has them. A look-up
		// assumes that the client's file is the registered one, unless the registry has moved the
		// maps itself.
		return open && !has.MapsLater || why == toFind && !has.Pinned
	case want.indexes == has.indexes:
		return true
	case want.Entries != schema.EntriesCounted && has.Entries != schema.EntriesCounted:
		return why == toFind || normalize
	default:
		return why == toFind && open && (normalize || want.Parts)
	}
}

// existing returns the newest version that equals the proposed schema, and prefers a version with
// the same canonical text. If deleted is set, it also considers deleted versions.
func (v View) existing(ctx context.Context, p *proposal, deleted bool, why purpose) (similar *Version, err error) {
	candidates := p.live()
	if deleted {
		candidates = slices.Clone(p.versions)
	}
	if p.asked.Version == Latest {
		candidates = candidates[max(0, len(candidates)-1):]
	}
	candidates = slices.DeleteFunc(candidates, func(c Version) bool { return !p.fits(c) })
	if len(candidates) == 0 {
		return nil, nil
	}
	slices.Reverse(candidates)
	for _, references := range [][]Reference{p.given, p.asked.References} {
		for i, c := range candidates {
			if c.Text == p.asked.Text && slices.Equal(c.References, references) {
				return &candidates[i], nil
			}
		}
	}
	// Imported versions have the layout of another registry.
	want := p.layouts()
	for _, c := range candidates {
		has := c.layouts.Load()
		if has == nil {
			if err := v.s.giveWay(ctx); err != nil {
				return nil, err
			}
			if parsed, err := v.parse(c); err == nil {
				has = layoutsOf(parsed)
			} else {
				has = layoutsOfText(c.Text)
			}
			c.layouts.Store(has)
		}
		if has.canonical == want.canonical {
			return &c, nil
		}
		switch {
		case similar != nil:
		case p.sent != nil && p.sent.canonical == has.canonical && !has.Pinned: // earlier releases gave the client this version's ID
			similar = &c
		case want.plain != has.plain && (!p.asked.Normalize || want.normalized != has.normalized):
		case want.mayUse(has, p.asked.Normalize, why):
			similar = &c
		default:
			p.renumbered = c.Version
		}
	}
	return similar, nil
}

// sortedReferences returns references in the order that Confluent's registry gives them when it
// normalizes, without repetitions.
func sortedReferences(references []Reference) []Reference {
	return slices.Compact(slices.SortedFunc(slices.Values(references), func(a, b Reference) int {
		return cmp.Or(cmp.Compare(a.Subject, b.Subject), cmp.Compare(a.Version, b.Version), cmp.Compare(a.Name, b.Name))
	}))
}

// refersAs reports whether the proposal has the same references as a version. A proposal without
// references always matches: its text may contain the referenced types, as the classes that Avro
// generates do, or may import only built-in files.
func (p *proposal) refersAs(v Version) bool {
	if len(p.asked.References) == 0 && p.mode != Import {
		return true
	}
	comparable := func(references []Reference) []Reference {
		references = slices.Clone(references)
		for i, r := range references {
			subject := Qualify(contextOf(p.subject), r.Subject)
			if references[i].Subject = subject; r.Version == Latest { // other registries store Latest unresolved
				references[i].Version = p.newest[subject]
			}
		}
		if p.asked.Normalize {
			return sortedReferences(references)
		}
		return references
	}
	return slices.Equal(v.References, p.asked.References) ||
		slices.Equal(comparable(v.References), comparable(p.asked.References))
}

// fits reports whether a version matches the proposal in everything but its text.
func (p *proposal) fits(v Version) bool {
	r, c := p.asked, p.config
	if v.Type != r.Type || !p.refersAs(v) || p.id != noID && p.id != v.ID || r.Version > 0 && r.Version != v.Version {
		return false
	}
	if number := r.Metadata.property(versionProperty); number != "" && number != v.Metadata.property(versionProperty) &&
		number != strconv.Itoa(int(v.Version)) {
		return false
	}
	has := func(m *Metadata, rules *RuleSet) bool {
		return (v.Metadata == m || reflect.DeepEqual(v.Metadata.withoutVersion(), m.withoutVersion())) &&
			reflect.DeepEqual(v.RuleSet, rules)
	}
	configured := cmp.Or(c.DefaultMetadata, c.OverrideMetadata) != nil || cmp.Or(c.DefaultRuleSet, c.OverrideRuleSet) != nil
	return has(p.schema.Metadata, p.schema.RuleSet) || !configured && has(r.Metadata, r.RuleSet)
}
