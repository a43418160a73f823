package subjectapi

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
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/coord/schemas/validate"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/metrics"
)

// API serves the routes.
type API struct {
	*web.Node
	Schemas   *schemas.Service
	Validator *validate.Validator
}

// Feature returns the routes and the metrics.
func (a *API) Feature() web.Feature {
	return web.Feature{Metrics: a.collect, Routes: []web.Route{
		read("GET /v1/subjects", a.getSubjects),
		read("GET /v1/subjects/{subject}", a.getSubject).Needing(web.On(acl.Describe, pathSubject)),
		read("GET /v1/subjects/{subject}/example", a.getExample).Needing(web.On(acl.Describe, pathSubject)),
		web.Change("POST /v1/subjects", a.register).Needing(web.OnAny(acl.Write, acl.Topic)),
		web.Change("POST /v1/subjects/{subject}/versions", a.register).Needing(web.On(acl.Write, pathSubject)),
		web.Change("PATCH /v1/subjects/{subject}", a.changeSubject).Needing(web.On(acl.AlterConfigs, pathSubject)),
	}}
}

// read returns a route that reads the registry. As on the registry's own port, clients need the
// same login as for reading records. DESCRIBE on the cluster is not enough to see a subject.
func read(pattern string, get func(context.Context, *web.Request) (any, error)) web.Route {
	return web.Route{Pattern: pattern, Access: web.KafkaLogin, Purpose: "reading schemas", Pool: web.Reads,
		Handle: func(r *web.Request) (any, error) {
			ctx, cancel := context.WithTimeout(r.Context(), subjectsMax)
			defer cancel()
			view, err := get(ctx, r)
			switch _, refused := errors.AsType[*web.Refusal](err); {
			case refused || err == nil:
				return view, err
			case errors.Is(err, errNoRegistry) || schemas.CodeOf(err).Status() == http.StatusNotFound:
				return nil, web.Errorf(http.StatusNotFound, "%v", err)
			}
			return nil, web.Errorf(http.StatusServiceUnavailable, "read the schema registry: %v", err)
		}}
}

// Sees returns a function that reports whether a client may read a subject.
func Sees(client web.Client) func(subject string) bool {
	return func(subject string) bool {
		resource, name := schemas.ResourceOf(subject)
		return client.May(acl.Describe, resource, name)
	}
}

// subjectsMax is how long a request waits for the registry's leader.
const subjectsMax = 5 * time.Second

var errNoRegistry = errors.New("this cluster has no schema registry; set the broker key schemas")

// readRegistry reads the registry, but does not activate it in a cluster that does not use it.
func (a *API) readRegistry(ctx context.Context, read func(schemas.View) error) error {
	if a.Schemas == nil || a.Kafka.Static.Schemas == "" && !schemas.Exists(a.Metadata.Image()) {
		return errNoRegistry
	}
	return a.Schemas.Read(ctx, read)
}

func (a *API) getSubjects(ctx context.Context, r *web.Request) (any, error) {
	q := r.Query()
	limit := q.PageLimit()
	if q.Err != nil {
		return nil, q.Err
	}
	topic, contains, after := q.Get("topic"), strings.ToLower(q.Get("contains")), q.Get("after")
	sees := Sees(r.Client)
	var page api.SubjectPage
	err := a.readRegistry(ctx, func(v schemas.View) error {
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
				page.Subjects = append(page.Subjects, a.subjectSummary(v, latest))
			}
		}
		return nil
	})
	return page, err
}

func (a *API) subjectSummary(v schemas.View, latest schemas.Version) api.SubjectSummary {
	keys, _ := v.Config(latest.Subject, true) // inherited values always exist
	mode, _ := v.Mode(latest.Subject, true)
	s := api.SubjectSummary{Subject: latest.Subject, Latest: subjectVersion(latest), Compatibility: string(keys.Level), Mode: string(mode)}
	if _, topic := schemas.ResourceOf(s.Subject); topic != s.Subject && a.Metadata.Image().Topic(topic) != nil {
		s.Topic = topic
	}
	return s
}

func subjectVersion(v schemas.Version) api.SubjectVersion {
	return api.SubjectVersion{Version: v.Version, ID: v.ID, Type: string(v.Type), Deleted: v.Deleted}
}

// pathSubject returns the resource whose ACLs apply to the subject that a request names.
func pathSubject(r *http.Request) (acl.Resource, string) {
	return schemas.ResourceOf(subjectOf(r))
}

func (a *API) getSubject(ctx context.Context, r *web.Request) (any, error) {
	subject := subjectOf(r.Request)
	q := r.Query()
	number, fromNumber := int32(q.Number("version", 0, 1, math.MaxInt32)), int32(q.Number("from", 0, 1, math.MaxInt32))
	if q.Err != nil {
		return nil, q.Err
	}
	var view api.SubjectDetail
	var selected, from schemas.Version
	err := a.readRegistry(ctx, func(v schemas.View) error {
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
		view = api.SubjectDetail{SubjectSummary: a.subjectSummary(v, latest), References: []api.SubjectReference{}}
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
		if view.Diff, err = a.compareVersions(from, selected); err != nil {
			view.NoDiff = err.Error()
		}
	}
	return view, nil
}

// subjectOf returns the subject in a request's path.
func subjectOf(r *http.Request) string {
	return schemas.Qualify(schemas.DefaultContext, r.PathValue("subject"))
}

func (a *API) getExample(ctx context.Context, r *web.Request) (any, error) {
	q := r.Query()
	number := int32(q.Number("version", schemas.Latest, 1, math.MaxInt32))
	if q.Err != nil {
		return nil, q.Err
	}
	var version schemas.Version
	err := a.readRegistry(ctx, func(v schemas.View) (err error) {
		version, err = v.Version(subjectOf(r.Request), number, number != schemas.Latest)
		return err
	})
	if err != nil {
		return nil, err
	}
	var example []byte
	source, err := a.Schemas.Source(version)
	if err == nil {
		example, err = serde.Example(source)
	}
	if err != nil {
		return nil, web.Errorf(http.StatusConflict, "%v", err)
	}
	return api.ExampleView{Version: version.Version, Example: string(example)}, nil
}

// lastBefore returns the highest version below a number, or zero if there is none. It returns a
// soft-deleted version only if all lower versions are soft-deleted.
func lastBefore(all []schemas.Version, number int64) (last schemas.Version) {
	for _, v := range all {
		if int64(v.Version) < number && (!v.Deleted || last.Schema == nil || last.Deleted) {
			last = v
		}
	}
	return last
}

func (a *API) compareVersions(from, to schemas.Version) (string, error) {
	var sides [2]diff.Side
	for i, v := range []schemas.Version{from, to} {
		source, err := a.Schemas.Source(v)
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

func (a *API) collect(out metrics.Samples) {
	if a.Validator != nil {
		for cause, n := range a.Validator.Refusals() {
			out.Counter("chronik_schemas_refused_batches_total",
				"Produced batches that schema validation refused, by cause: no_id (no schema ID), wrong_id (not an ID of the subject), payload "+
					"(does not decode), budget (too costly to check), or unavailable (the registry was unavailable; producers retry).", n, "cause", cause)
		}
	}
	s, used := a.Schemas.Stats()
	if !used {
		return
	}
	out.Gauge("chronik_schemas_subjects", "Subjects in the schema registry, including soft-deleted ones.", s.Subjects)
	out.Gauge("chronik_schemas_versions", "Versions of all subjects.", s.Versions)
	out.Gauge("chronik_schemas_ids", "Schema IDs that can be looked up.", s.Schemas)
	out.Gauge("chronik_schemas_offset", "The offset up to which this node has read _schemas.", int64(s.Offset))
	out.Counter("chronik_schemas_registered_total", "Versions that this node added as the leader of _schemas.", s.Registered)
	out.Counter("chronik_schemas_incompatible_total", "Registrations that this node refused as incompatible.", s.Incompatible)
	out.Counter("chronik_schemas_records_skipped_total", "Invalid records in _schemas, which the registry ignores.", s.Skipped)
	out.Counter("chronik_schemas_bucket_failures_total", "Failed attempts to save schemas in the bucket, or to read them there.", s.SaveFailures)
}
