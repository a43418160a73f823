package link

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"unicode/utf16"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/coord/schemas"
)

// Outcome says whether a topic, group or schema of the source was copied.
type Outcome string

// The outcomes, in the order in which an account lists them.
const (
	Copied   Outcome = "copied"
	Returned Outcome = "returned" // only in the account of a return
	LeftOut  Outcome = "left out" // on purpose
	Pending  Outcome = "pending"  // the link copies it without an operator's help
	Failed   Outcome = "failed"   // also items that the source hides, unless they are left out
)

const partTopics = "topics"

// Item is a line of an account. If it has no names, it applies to its whole part.
type Item struct {
	Part    string
	Outcome Outcome
	Why     string
	Names   []string // sorted
}

// accountant classifies the source's topics, groups and schemas into items.
type accountant struct {
	*copier
	status *Status
	names  map[[3]string][]string // by part, outcome and reason
	paused bool                   // so nothing that is pending will be copied
}

func (a *accountant) add(part string, o Outcome, why string, names ...string) {
	if o == Pending && a.paused {
		o, why = Failed, "the link is paused"
	}
	key := [3]string{part, string(o), why}
	a.names[key] = append(a.names[key], names...)
}

// Account lists each visible topic, group and schema of the source exactly once, with its outcome.
// For groups it considers only offsets in the given topics, or in all of the link's topics if none
// are given.
func (s *Service) Account(ctx context.Context, link string, topics []string) ([]Item, error) {
	ctx, cancel := context.WithTimeout(ctx, inspectMax)
	defer cancel()
	status, source, catalog, err := s.visit(ctx, link)
	if err != nil {
		return nil, kafka.ErrInvalidConfig.With("%s", text(err))
	}
	defer source.Close()
	return s.account(ctx, status, source, catalog, topics), nil
}

// visit returns the status of a link, and its source with all topics. The caller closes the source.
func (s *Service) visit(ctx context.Context, link string) (status *Status, source *Source, catalog *Catalog, err error) {
	if err := s.o.Store.Barrier(ctx); err != nil {
		return nil, nil, nil, fmt.Errorf("reach the controller: %w", err)
	}
	if status, err = s.Status(ctx, link); err != nil {
		return nil, nil, nil, err
	}
	if source, err = s.Connect(ctx, status.Link); err != nil {
		return nil, nil, nil, err
	}
	if catalog, err = source.Catalog(ctx, nil); err != nil {
		source.Close()
	}
	return status, source, catalog, err
}

func (s *Service) account(ctx context.Context, status *Status, source *Source, catalog *Catalog, topics []string) []Item {
	a := &accountant{s.newCopier(status.Link, source), status, map[[3]string][]string{}, status.Link.Paused}
	a.forTopics(ctx, catalog)
	a.forGroups(ctx, topics)
	a.forSchemas(ctx)
	return a.items()
}

func (a *accountant) items() (items []Item) {
	for key, names := range a.names {
		items = append(items, Item{key[0], Outcome(key[1]), key[2], slices.Sorted(slices.Values(names))})
	}
	parts, outcomes := []string{partTopics, partGroups, partSchemas}, []Outcome{Copied, Returned, LeftOut, Pending, Failed}
	slices.SortFunc(items, func(a, b Item) int {
		return cmp.Or(slices.Index(parts, a.Part)-slices.Index(parts, b.Part),
			slices.Index(outcomes, a.Outcome)-slices.Index(outcomes, b.Outcome), cmp.Compare(a.Why, b.Why))
	})
	return items
}

func (a *accountant) forTopics(ctx context.Context, catalog *Catalog) {
	problems := slices.DeleteFunc(slices.Clone(a.status.Problems), func(p string) bool { return !strings.Contains(p, notCreated) })
	waits := "not created here yet"
	if plan, err := a.Plan(ctx, a.link, a.source, catalog); err != nil {
		waits = text(err)
	} else {
		problems = append(problems, plan.Problems...)
	}
	causes := map[string]string{}
	for why, names := range byCause(problems) {
		for _, name := range names {
			causes[name] = why
		}
	}
	img, scope := a.o.Store.Image(), ScopeOf(a.link)
	for name, there := range catalog.Topics {
		_, t, _ := Linked(img, a.link.Name, name) // nil if the link lacks it
		switch rule, _ := ruleFor(img, a.link, scope, there); {
		case t != nil && (t.State == metadata.LinkReturning || t.State == metadata.LinkReturned):
			a.add(partTopics, LeftOut, string(t.State)+" to the source", name)
		case t != nil && recreated(t, there):
			a.add(partTopics, LeftOut, "the copy is that of an earlier topic of the same name", name)
		case t != nil:
			a.add(partTopics, Copied, "", name)
		case rule != "":
			a.add(partTopics, LeftOut, rule, name)
		case causes[name] != "":
			a.add(partTopics, Failed, causes[name], name)
		default:
			a.add(partTopics, Pending, waits, name)
		}
	}
}

func (a *accountant) forGroups(ctx context.Context, topics []string) {
	img, scope := a.o.Store.Image(), ScopeOf(a.link)
	var linked, fed []string
	for topic, t := range img.LinkedTopics(a.link.Name) {
		if len(topics) == 0 || slices.Contains(topics, topic.Name) {
			if linked = append(linked, topic.Name); t.State.Fed() {
				fed = append(fed, topic.Name)
			}
		}
	}
	slices.Sort(linked)
	slices.Sort(fed)
	// No offsets are copied after a topic's cutover, so it no longer matters if they cannot be
	// read.
	unread := func(err error) Outcome {
		if fed == nil {
			return LeftOut
		} else if lasting(err) {
			return Failed
		}
		return Pending
	}
	groups, err := a.source.groups(ctx, Scope{})
	if scope.skips(partGroups) {
		a.add(partGroups, LeftOut, "--skip groups", idsOf(groups)...)
		return
	} else if err != nil {
		a.add(partGroups, unread(err), err.Error())
	} else if a.source.hidesGroups(ctx) {
		a.forHiddenGroups(scope, idsOf(groups), fed != nil)
	}
	groups = slices.DeleteFunc(groups, func(g *sourceGroup) bool {
		if !scope.selectsGroup(g.id) {
			a.add(partGroups, LeftOut, "not selected by --groups", g.id)
		}
		return !scope.selectsGroup(g.id)
	})
	a.source.readOffsets(ctx, groups, linked, false)
	nodes, err := a.survey(ctx, surveyRequest{Groups: true})
	noShares := group.CheckShares(img)
	for _, g := range groups {
		lacking := func(o committed) bool { return !has(fed, o.Topic) && !slices.Contains(nodes.Groups[g.id], o.Topic) }
		switch {
		case g.err != nil:
			a.add(partGroups, unread(g.err), whyUnread(g.err), g.id)
		case !g.reads():
			a.add(partGroups, LeftOut, "no offsets in these topics", g.id)
		case g.isShare() && noShares != nil:
			a.add(partGroups, Failed, *kafka.Message(noShares), g.id)
		case err != nil:
			a.add(partGroups, Pending, text(err), g.id)
		case a.whyRefused(g, fed, nodes) != "":
			a.add(partGroups, Failed, a.whyRefused(g, fed, nodes), g.id)
		case slices.ContainsFunc(g.offsets, lacking):
			a.add(partGroups, LeftOut, "their offsets in open topics were committed after the cutover, or deleted here", g.id)
		default:
			a.add(partGroups, Copied, "", g.id)
		}
	}
}

// forHiddenGroups accounts for the groups that the source may have besides those that it shows.
// Only the operator can say which are needed. Once no topic is fed, the source may drop them.
func (a *accountant) forHiddenGroups(scope Scope, shown []string, fed bool) {
	const hides = "the source shows only those on which the login has DESCRIBE"
	if len(scope.Groups) == 0 {
		a.add(partGroups, Failed, hides+"; allow DESCRIBE on its cluster, or name the groups that you expect with --groups")
		return
	}
	a.add(partGroups, LeftOut, "any that --groups does not name: "+hides)
	for _, pattern := range scope.Groups {
		if fed && !slices.ContainsFunc(shown, Scope{Groups: []string{pattern}}.selectsGroup) {
			a.add(partGroups, Failed, "named by --groups, but not found: "+hides, pattern)
		}
	}
}

// whyRefused returns why the coordinator here will not take a group's offsets in the topics, which
// are sorted; "" if it will.
func (s *Service) whyRefused(g *sourceGroup, topics []string, nodes *survey) string {
	_, exists := nodes.Groups[g.id]
	otherType, limit := exists && g.isShare() != slices.Contains(nodes.Shares, g.id), s.o.Config.Load().OffsetMetadataMaxBytes
	for _, o := range slices.Concat(g.offsets, g.unstarted) {
		switch {
		case !has(topics, o.Topic):
		case otherType:
			return "this cluster has a group of that name and of another type; delete it with `chronik group delete`"
		case len(o.Metadata) > limit && len(utf16.Encode([]rune(string(o.Metadata)))) > limit: // Kafka counts as Java does
			return "the metadata of their offsets exceed this cluster's offset.metadata.max.bytes"
		}
	}
	return ""
}

func idsOf(groups []*sourceGroup) (ids []string) {
	for _, g := range groups {
		ids = append(ids, g.id)
	}
	return ids
}

func (a *accountant) forSchemas(ctx context.Context) {
	if ScopeOf(a.link).skips(partSchemas) {
		a.add(partSchemas, LeftOut, "--skip schemas")
		return
	}
	m, found, err := a.planSchemas(ctx, newOwnership(a.o.Store.Image(), a.link, nil))
	if err != nil {
		outcome := Pending
		if schemas.CodeOf(err) == schemas.NotPermitted || lasting(err) {
			outcome = Failed
		}
		a.add(partSchemas, outcome, text(err))
		return
	}
	if m == nil {
		for _, f := range found {
			outcome := Failed
			if f.Severity == Notice {
				outcome = LeftOut
			}
			a.add(partSchemas, outcome, f.Text)
		}
		return
	}
	for why, names := range m.Conflicts {
		a.add(partSchemas, Failed, why+"; give the source's schemas a context of their own with --schema-context", names...)
	}
	if len(m.TooLarge) > 0 {
		a.add(partSchemas, Failed, schemasTooLarge, m.TooLarge...)
	}
	if n := a.registry.Invalid; n > 0 {
		a.add(partSchemas, LeftOut, fmt.Sprintf("%d records of their topic are not valid in a registry", n))
	}
	if m.Missing != nil {
		a.add(partSchemas, Pending, "not copied yet", m.Missing...)
	}
	ctx, cancel := context.WithTimeout(ctx, inspectMax/4)
	defer cancel()
	unparsed, err := a.o.Schemas.Unparsed(ctx, a.registry.Foreign)
	if err != nil {
		a.add(partSchemas, Copied, "some may be only text: they are too many to tell whether this registry can parse them all")
	}
	for _, name := range m.Present {
		if has(unparsed, name) {
			a.add(partSchemas, Copied, "as text, since this registry cannot parse them", name)
		} else {
			a.add(partSchemas, Copied, "", name)
		}
	}
}

// failures describes the items that should have been copied but were not; "" if there are none.
func failures(items []Item) string {
	var all []string
	for _, it := range items {
		if it.Outcome == Failed || it.Outcome == Pending {
			all = append(all, strings.TrimSpace(it.Part+" "+some(it.Names))+": "+it.Why)
		}
	}
	return strings.Join(all, "\n")
}
