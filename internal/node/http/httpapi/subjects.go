package httpapi

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strings"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/diff"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

const (
	// subjectsMax is how long a request waits for the registry's leader.
	subjectsMax = 5 * time.Second
	// diffBytesMax limits the schemas that a node compares: the time grows with the square of their
	// lines.
	diffBytesMax = 128 << 10
)

var errNoRegistry = errors.New("this cluster has no schema registry; set the broker key schemas")

// readSchemas is the handler of a route that reads the schema registry. Clients log in as they do
// for records, and the right to describe the cluster shows them nothing, as at the registry's port.
func readSchemas(get func(context.Context, *Components, *http.Request, *kafkaapi.Conn) (any, error)) ownRights {
	return func(s *Server) http.HandlerFunc {
		return s.loginFirst(s.respond(func(c *Components, r *http.Request) (any, int, error) {
			if c.API == nil {
				return nil, http.StatusServiceUnavailable, c.starting()
			}
			client, err := s.kafkaClient(r, "reading schemas")
			if err != nil {
				return nil, statusRefused, err
			}
			ctx, cancel := context.WithTimeout(r.Context(), subjectsMax)
			defer cancel()
			view, err := get(ctx, c, r, client)
			switch _, refused := errors.AsType[*refusal](err); {
			case refused:
				return nil, statusRefused, err
			case errors.Is(err, errNoRegistry) || schemas.CodeOf(err).Status() == http.StatusNotFound:
				return nil, http.StatusNotFound, err
			case err != nil:
				return nil, http.StatusServiceUnavailable, fmt.Errorf("read the schema registry: %w", err)
			}
			return view, 0, nil
		}))
	}
}

// readRegistry leaves the registry idle in a cluster that does not use it.
func (c *Components) readRegistry(ctx context.Context, read func(schemas.View) error) error {
	if c.Schemas == nil || c.SchemaServer == nil && !schemas.Exists(c.Metadata.Image()) {
		return errNoRegistry
	}
	return c.Schemas.Read(ctx, read)
}

func getSubjects(ctx context.Context, c *Components, r *http.Request, client *kafkaapi.Conn) (any, error) {
	q := queryReader{Values: r.URL.Query()}
	limit := q.number("limit", summariesDefault, 1, summariesMax)
	if q.err != nil {
		return nil, q.err
	}
	topic, contains, after := q.Get("topic"), strings.ToLower(q.Get("contains")), q.Get("after")
	sees := c.seesSubject(client)
	var page api.SubjectPage
	err := c.readRegistry(ctx, func(v schemas.View) error {
		page = api.SubjectPage{Subjects: []api.SubjectSummary{}}
		all := v.All(schemas.AllContexts+topic, false)
		for i, latest := range all {
			name := latest.Subject
			if i+1 < len(all) && all[i+1].Subject == name || !strings.Contains(strings.ToLower(name), contains) ||
				topic != "" && name != topic+"-key" && name != topic+"-value" {
				continue
			}
			if !sees(name) {
				continue
			}
			switch page.Total++; {
			case name <= after:
			case len(page.Subjects) == limit:
				page.Next = page.Subjects[limit-1].Subject
			default:
				page.Subjects = append(page.Subjects, c.subjectSummary(v, latest))
			}
		}
		return nil
	})
	return page, err
}

func (c *Components) subjectSummary(v schemas.View, latest schemas.Version) api.SubjectSummary {
	keys, _ := v.Config(latest.Subject, true) // inherited values always exist
	mode, _ := v.Mode(latest.Subject, true)
	s := api.SubjectSummary{Subject: latest.Subject, Latest: subjectVersion(latest), Compatibility: string(keys.Level), Mode: string(mode)}
	if _, topic := schemas.ResourceOf(s.Subject); topic != s.Subject && c.Metadata.Image().Topic(topic) != nil {
		s.Topic = topic
	}
	return s
}

func subjectVersion(v schemas.Version) api.SubjectVersion {
	return api.SubjectVersion{Version: v.Version, ID: v.ID, Type: string(v.Type), Deleted: v.Deleted}
}

func getSubject(ctx context.Context, c *Components, r *http.Request, client *kafkaapi.Conn) (any, error) {
	subject := schemas.Qualify(schemas.DefaultContext, r.PathValue("subject"))
	resource, owner := schemas.ResourceOf(subject)
	if err := c.checkAccess(client, acl.Describe, resource, owner); err != nil {
		return nil, err
	}
	q := queryReader{Values: r.URL.Query()}
	number, fromNumber := int32(q.number("version", 0, 1, math.MaxInt32)), int32(q.number("from", 0, 1, math.MaxInt32))
	if q.err != nil {
		return nil, q.err
	}
	var view api.SubjectDetail
	var selected, from schemas.Version
	err := c.readRegistry(ctx, func(v schemas.View) error {
		all, err := v.Versions(subject, true)
		if err != nil {
			return err
		}
		latest := lastBefore(all, math.MaxInt64)
		if selected = latest; number != 0 {
			if selected, err = v.Version(subject, number, true); err != nil {
				return err
			}
		}
		if from = lastBefore(all, int64(selected.Version)); fromNumber != 0 {
			from, err = v.Version(subject, fromNumber, true)
		}
		view = api.SubjectDetail{SubjectSummary: c.subjectSummary(v, latest), References: []api.SubjectReference{}}
		for _, version := range all {
			view.Versions = append(view.Versions, subjectVersion(version))
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	view.Selected, view.Schema, view.From = subjectVersion(selected), diff.LaidOut(selected.Text), from.Version
	within, _ := schemas.Split(subject)
	for _, ref := range selected.References {
		view.References = append(view.References, api.SubjectReference{Name: ref.Name, Subject: schemas.Qualify(within, ref.Subject), Version: ref.Version})
	}
	if from.Schema != nil {
		if view.Diff, err = c.compareVersions(from, selected); err != nil {
			view.NoDiff = err.Error()
		}
	}
	return view, nil
}

// lastBefore returns the highest version below a number. A version that is deleted softly counts
// only if all of them are. The result is zero if there is no such version.
func lastBefore(all []schemas.Version, number int64) (last schemas.Version) {
	for _, v := range all {
		if int64(v.Version) < number && (!v.Deleted || last.Schema == nil || last.Deleted) {
			last = v
		}
	}
	return last
}

func (c *Components) compareVersions(from, to schemas.Version) (string, error) {
	var sides [2]diff.Side
	for i, v := range []schemas.Version{from, to} {
		if len(v.Text) > diffBytesMax {
			return "", fmt.Errorf("version %d has more than %d KiB; compare it with `chronik schema diff`", v.Version, diffBytesMax>>10)
		}
		source, err := c.Schemas.Source(v)
		if err != nil {
			return "", err
		}
		sides[i] = diff.Side{Name: fmt.Sprint(v.Subject, "@", v.Version), Source: source, References: v.References}
		if v.Metadata != nil {
			sides[i].Metadata = schemas.AppendJSON(nil, v.Metadata)
		}
		if v.RuleSet != nil {
			sides[i].RuleSet = schemas.AppendJSON(nil, v.RuleSet)
		}
	}
	return diff.Unified(sides[0], sides[1]), nil
}
