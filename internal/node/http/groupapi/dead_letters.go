package groupapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/node/admin"
	"chronik/internal/node/auth"
	"chronik/internal/node/deadletter/retry"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/records"
)

const (
	// letterStep is the timeout of one step in listing or retrying dead letters, and lettersWait
	// that of a whole request. A transaction that has begun gets one more step, which still ends
	// within web.ChangeMax.
	letterStep, lettersWait = 5 * time.Second, web.ChangeMax - 6*time.Second

	letterBytes = 200 // maximum bytes of a key or value that a list shows
	notesMax    = 20
	countedMax  = 10_000 // letters after a page that a list reads only to count them
	// letterShare is the part of the memory limit that a record may take. Twelve lists and retries
	// can run at a time, and each holds several copies.
	letterShare = 128
)

var errCounted = errors.New("enough letters are counted")

func (a *API) deadLetterRoutes() []web.Route {
	position := func(resource acl.Resource) func(*http.Request) (acl.Resource, string) {
		return func(r *http.Request) (acl.Resource, string) { return resource, retry.ID(r.PathValue("group")) }
	}
	// The dead-letter topic's name is part of the group's configuration, so check the permission to
	// read that configuration first.
	listing := []web.Need{
		web.OnGroup(acl.DescribeConfigs), web.On(acl.Describe, position(acl.Group)),
		web.On(acl.Read, func(r *http.Request) (acl.Resource, string) {
			return acl.Topic, a.keysOf(r.PathValue("group")).DeadLetterTopic
		}).Later(),
	}
	list := web.Route{
		Pattern: "GET /v1/dead-letters/{group...}", Access: web.KafkaLogin, Purpose: web.ReadingRecords, Pool: web.Reads, Handle: a.getDeadLetters,
	}
	return []web.Route{
		list.Needing(listing...),
		web.Change("PATCH /v1/dead-letters/{group...}", a.retryLetters).Needing(listing...).Needing(
			web.OnGroup(acl.Describe), web.On(acl.Read, position(acl.Group)), web.On(acl.Write, position(acl.TransactionalID)),
			web.OnAny(acl.Write, acl.Topic)),
	}
}

// openLetters returns the letters of a group, and collects remarks in notes.
func (a *API) openLetters(ctx context.Context, r *web.Request, name string, notes *[]string) (*retry.Letters, error) {
	c := r.Admin()
	here, ofGroup, ofPosition := c.Send, a.adminOf(r, name).Send, a.adminOf(r, retry.ID(name)).Send
	c.Send = func(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (_ kmsg.Response, err error) {
		if node != admin.Routed {
			return here(ctx, node, req)
		}
		switch req.(type) {
		case *kmsg.InitProducerIDRequest, *kmsg.AddOffsetsToTxnRequest, *kmsg.EndTxnRequest:
			if node, err = a.Transactions.Coordinator(ctx, retry.ID(name)); err != nil {
				return nil, err
			}
		case *kmsg.OffsetFetchRequest, *kmsg.OffsetCommitRequest, *kmsg.TxnOffsetCommitRequest:
			return ofPosition(ctx, node, req)
		case *kmsg.DescribeShareGroupOffsetsRequest:
			return ofGroup(ctx, node, req)
		}
		return here(ctx, node, req)
	}
	o := retry.Options{Client: c, Group: name, Timeout: letterStep, Note: func(format string, args ...any) {
		if len(*notes) < notesMax {
			*notes = append(*notes, fmt.Sprintf(format, args...))
		}
	}}
	if a.Memory > 0 {
		o.RecordMax = max(int(a.Memory/letterShare), 2<<20)
	}
	q, err := retry.Open(ctx, o)
	if err != nil {
		return nil, err
	}
	if a.Metadata.Image().Topic(kafka.OffsetsTopic) == nil { // no group exists yet, and reading the position would wait for a coordinator
		return nil, groupNames().notFound(name)
	}
	return q, r.Client.Require(acl.Read, acl.Topic, q.Topic)
}

func (a *API) getDeadLetters(r *web.Request) (any, error) {
	values, err := r.KnownParameters("all", "after", "limit")
	if err != nil {
		return nil, err
	}
	query, after := web.Query{Values: values}, retry.Place{Partition: -1}
	all, limit := query.Flag("all", false), query.PageLimit()
	if query.Err != nil {
		return nil, query.Err
	}
	if values.Get("after") != "" {
		places, err := retry.ParsePlaces(values["after"])
		if err != nil {
			return nil, web.RefuseField("after", "%v", err)
		}
		after = places[0]
	}
	ctx, cancel := context.WithTimeout(r.Context(), lettersWait)
	defer cancel()
	v := &api.DeadLetters{Letters: []api.DeadLetter{}, Notes: []string{}}
	q, err := a.openLetters(ctx, r, r.PathValue("group"), &v.Notes)
	if errors.Is(err, retry.ErrNoTopic) {
		return v, nil
	} else if err != nil {
		return nil, letterRefusal(err, "")
	}
	v.Topic = q.Topic
	reader, err := a.letterReader(r, q.Topic)
	if err != nil {
		return nil, err
	}
	later, pending := 0, func(retry.Place) bool { return true }
	if all {
		if pending, err = q.Pending(ctx); err != nil {
			return nil, letterRefusal(err, "")
		}
	}
	err = q.Each(ctx, all, func(l *retry.Letter) error {
		if v.Uncounted = later == countedMax; v.Uncounted {
			return errCounted
		}
		if v.Total++; pending(l.Place()) {
			v.Pending++
		}
		switch at := l.Place(); {
		case cmp.Or(cmp.Compare(at.Partition, after.Partition), cmp.Compare(at.Offset, after.Offset)) <= 0:
		case len(v.Letters) < limit:
			v.Letters = append(v.Letters, letterView(ctx, reader, l, pending(at)))
		default:
			v.Next, later = v.Letters[limit-1].Letter, later+1
		}
		return nil
	})
	if err != nil && !errors.Is(err, errCounted) {
		return nil, letterRefusal(err, "")
	}
	return v, nil
}

// letterReader returns the reader that decodes the letters in a dead-letter topic.
func (a *API) letterReader(r *web.Request, topic string) (*records.Reader, error) {
	t, err := web.FindTopic(a.Metadata.Image(), topic)
	if err != nil {
		return nil, err
	}
	reader := a.ReaderOf(r.Client, t)
	reader.Cut = letterBytes
	reader.Gone = r.Context().Done()
	return reader, nil
}

// letterView shortens all texts, because whoever may write to the dead-letter topic can forge them.
func letterView(ctx context.Context, reader *records.Reader, l *retry.Letter, pending bool) api.DeadLetter {
	millis := l.Record.Timestamp.UnixMilli()
	r := api.Record{Topic: l.Record.Topic, Partition: l.Record.Partition, Offset: kafka.Offset(l.Record.Offset), Timestamp: millis}
	headers := lists.Map(l.Record.Headers, func(h kgo.RecordHeader) record.Header { return record.Header(h) })
	reader.DescribeParts(ctx, &r, &record.Record{Key: l.Record.Key, Value: l.Record.Value, Headers: l.AppendHeaders(headers)})
	r.Cut, r.HeadersCut = true, true
	short := func(text string) string { return string(api.Start([]byte(text), 256)) }
	return api.DeadLetter{
		Letter: l.Place().String(), Time: l.Record.Timestamp.UTC(), Topic: short(l.Topic), Partition: l.Partition,
		Offset: kafka.Offset(l.Offset), Deliveries: l.Deliveries, Cause: short(l.Cause), Copy: short(string(l.Copy)), Record: r,
		Pending: pending,
	}
}

func (a *API) retryLetters(ctx context.Context, r *web.Request, body *api.LetterSelection) (_ api.ResultView, err error) {
	s := retry.Selection{SkipMissing: body.SkipMissing, DryRun: r.DryRun, Would: func(*retry.Letter) error { return nil }}
	s.Clock = a.Kafka.Clock
	s.IncludeOutdated = body.IncludeOutdated
	s.AllGroups = body.AllGroups
	if s.Only, err = retry.ParsePlaces(body.Only); err != nil {
		return api.ResultView{}, web.RefuseField("only", "%v", err)
	} else if body.Only != nil && s.Only == nil { // a script whose list came out empty must not send everything
		return api.ResultView{}, web.RefuseField("only", "want at least one letter; leave the field out for all")
	}
	if s.Skip, err = retry.ParsePlaces(body.Skip); err != nil {
		return api.ResultView{}, web.RefuseField("skip", "%v", err)
	}
	if r.Client.Principal == auth.Anonymous { // a retry reads records, so apply the login rules for reading
		if err := r.CheckKafkaLogin(web.ReadingRecords); err != nil {
			return api.ResultView{}, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, lettersWait)
	defer cancel()
	v := &api.RetryView{Notes: []string{}}
	q, err := a.openLetters(ctx, r, r.PathValue("group"), &v.Notes)
	if err != nil {
		return api.ResultView{}, letterRefusal(err, "")
	}
	if body.Ends != nil {
		q.Limit(body.Ends)
	}
	done, err := q.Retry(ctx, s)
	v.Sent, v.Skipped, v.Ends = done.Sent, done.Skipped, q.Ends()
	v.Copied = done.Copied
	if body.Partial && errors.Is(err, retry.ErrLeftPending) && !errors.Is(err, retry.ErrScattered) {
		v.Pending = done.Pending
		v.Shared = done.Shared
		v.Notes = slices.Insert(v.Notes, 0, err.Error())
		err = nil
	}
	before := ""
	if !r.DryRun && done.Sent+done.Skipped > 0 {
		before = fmt.Sprintf("; before that, it has sent %s back and skipped %d", human.Count(done.Sent, "record"), done.Skipped)
	}
	if err != nil {
		err = letterRefusal(err, before)
	}
	if !r.DryRun {
		r.Client.Audit(fmt.Sprintf("retry %d and skip %d dead letters of group %s", done.Sent, done.Skipped, web.Clip(q.Group)), err)
	}
	return api.ResultView{Retry: v}, err
}

// letterRefusal returns the response to an error of package retry. progress is added to its text.
func letterRefusal(err error, progress string) error {
	refused := *web.RefusalOf(err)
	text := err.Error()
	_, stopped := errors.AsType[*retry.LetterError](err)
	switch need, _ := errors.AsType[*admin.NeedError](err); {
	case refused.Status == http.StatusForbidden && need != nil:
		text += fmt.Sprintf("; it needs the permission %s on %s", need.Permission, web.Clip(need.Name))
	case errors.Is(err, retry.ErrInDoubt):
		refused.Status = http.StatusConflict
		text += "; send such letters with include_outdated or `chronik queue retry --include-outdated`, or skip them"
	case errors.Is(err, retry.ErrShared):
		refused.Status = http.StatusConflict
		text += "; send such copies with all_groups or `chronik queue retry --all-groups`, or skip the letters"
	case errors.Is(err, retry.ErrBusy):
		refused.Status = http.StatusConflict
		text += "; retry again later"
	case stopped && !errors.Is(err, retry.ErrNotPending):
		refused.Status, text = http.StatusConflict, text+"; skip this letter, or retry only others"
	case stopped, errors.Is(err, retry.ErrNoTopic), errors.Is(err, retry.ErrScattered),
		errors.Is(err, kerr.ProducerFenced), errors.Is(err, kerr.InvalidProducerEpoch):
		refused.Status = http.StatusConflict
	case errors.Is(err, context.DeadlineExceeded):
		refused.Status, refused.Problem.Code = http.StatusServiceUnavailable, ""
		text = "the request has run out of time; repeat it, or use `chronik queue`, which has no time limit"
	case kerr.IsRetriable(err) && refused.Status == http.StatusBadRequest:
		refused.Status = http.StatusServiceUnavailable
	}
	if refused.Problem.Error = text + progress; refused.Status == http.StatusConflict && refused.Problem.Code == kafka.ErrUnknownServerError.Name {
		refused.Problem.Code = kafka.ErrInvalidRequest.Name
	}
	return &refused
}
