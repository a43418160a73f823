package link

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"chronik/internal/cluster/metadata"
)

const (
	// Copying one part takes at most 1/copyShare of the time.
	copyShare = 50
	// copyPollsMax limits the pause between two copies of a part, in polls.
	copyPollsMax = 24
)

// copier copies everything of a link except records: schemas, configuration, offsets, ACLs and
// quotas. Its state is only a cache, so another node can take over at any time.
type copier struct {
	*Service
	link   *metadata.Link
	source *Source
	due    map[string]time.Time // by part
	// groups has a hash of each group's offsets that are copied completely.
	groups      map[string]uint64
	groupsSince time.Time // when groups was last empty
	registry    registry
}

func (s *Service) newCopier(l *metadata.Link, source *Source) *copier {
	return &copier{Service: s, link: l, source: source, due: map[string]time.Time{}, groups: map[string]uint64{}}
}

// copiedParts lists the parts in the order in which they are copied. Topics with validation need
// the schemas, and ACLs for all groups may need the groups.
var copiedParts = []struct {
	name string
	copy func(*copier, context.Context, *ownership) (findings, error)
}{
	{partSchemas, (*copier).copySchemas},
	{partConfig, (*copier).copyConfigs},
	{partGroups, (*copier).copyGroups},
	{partRules, (*copier).copyRules},
	{partQuotas, (*copier).copyQuotas},
	{leftGroups, (*copier).nameGroupsLeft}, // at its own pace, so that the offsets do not wait for it
}

// copyParts copies the parts that are due, if this node is the controller. The caller has checked
// the source's cluster ID.
func (s *Service) copyParts(ctx context.Context, r *running, source *Source) {
	if r.copier == nil || r.copier.source != source {
		r.copier = s.newCopier(r.link, source)
	}
	c := r.copier
	for _, part := range copiedParts {
		began := s.o.Clock.Now()
		if ScopeOf(r.link).skips(part.name) || began.Before(c.due[part.name]) || ctx.Err() != nil {
			continue
		}
		var found findings
		var err error
		// Clients that have moved may still register their schemas at the source.
		if e := newOwnership(s.o.Store.Image(), r.link, nil); !e.moved || len(e.topics.linked) > 0 || part.name == partSchemas {
			found, err = part.copy(c, ctx, e)
		}
		c.due[part.name] = began.Add(min(copyShare*s.o.Clock.Now().Sub(began), copyPollsMax*s.o.Poll))
		s.note(ctx, r, "copy "+part.name, err)
		s.keepFindings(r, part.name, found)
	}
}

// stopCopying drops the findings that this node has collected as the controller.
func (s *Service) stopCopying(ctx context.Context, r *running) {
	if r.copier == nil {
		return
	}
	r.copier = nil
	for _, part := range copiedParts {
		s.note(ctx, r, "copy "+part.name, nil)
		s.keepFindings(r, part.name, nil)
	}
}

func (s *Service) keepFindings(r *running, part string, found findings) {
	r.mu.Lock()
	before := r.found[part]
	r.found[part] = found
	r.mu.Unlock()
	for _, f := range found {
		if f.Severity != Notice && !slices.Contains(before, f) {
			s.o.Logger.Warn("a link does not copy everything; see chronik link status", "link", r.link.Name, "what", part, "first", f.Text)
			break
		}
	}
}

// findingsLocked returns the things that the link does not copy: problems for failures, and notes
// for those left out by design. The most important come first, since the status shows only the
// first lines.
func (r *running) findingsLocked() (problems, notes []string) {
	for _, part := range []string{leftTopics, leftGroups, partGroups, partRules, partQuotas, partSchemas, partConfig} {
		for _, f := range r.found[part] {
			if f.Severity == Notice {
				notes = append(notes, f.About+": "+f.Text)
			} else {
				problems = append(problems, f.About+": "+f.Text)
			}
		}
	}
	return problems, notes
}

// CopySettings copies schemas, configuration, ACLs and quotas now, for a cutover. It returns the
// items that failed. Any node can call it, and repeat it.
func (s *Service) CopySettings(ctx context.Context, l *metadata.Link, source *Source) (problems []string) {
	c := s.newCopier(l, source)
	for _, part := range copiedParts {
		if part.name == partGroups || part.name == leftGroups || ScopeOf(l).skips(part.name) {
			continue
		}
		found, err := part.copy(c, ctx, newOwnership(s.o.Store.Image(), l, nil))
		if err != nil {
			found.add(Warning, part.name, "not copied: %v", err)
		}
		for _, f := range found {
			if f.Severity != Notice {
				problems = append(problems, f.About+": "+f.Text)
			}
		}
	}
	return problems
}

// versions returns the requests that a broker of the source knows.
func (s *Source) versions(ctx context.Context) (*kversion.Versions, error) {
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName, req.ClientSoftwareVersion = "chronik", "link"
	resp, err := req.RequestWith(ctx, s.Client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, err
	}
	return kversion.FromApiVersionsResponse(resp), nil
}

// errNoAPI means that the source does not support a request: it is an old release, or a managed
// service with its own administration.
var errNoAPI = errors.New("the source does not support the request")

// whyFailed adds the missing permission or unsupported request to an error.
func (s *Source) whyFailed(ctx context.Context, key kmsg.Key, right string, err error) error {
	if errors.Is(err, kerr.ClusterAuthorizationFailed) {
		return fmt.Errorf("the login lacks %s on the source's cluster", right)
	}
	if v, failed := s.versions(ctx); errors.Is(err, kerr.UnsupportedVersion) || failed == nil && !v.HasKey(key.Int16()) {
		return fmt.Errorf("%w %s", errNoAPI, key.Name())
	}
	return fmt.Errorf("%s at the source: %w", key.Name(), err)
}
