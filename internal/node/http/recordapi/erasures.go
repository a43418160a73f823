package recordapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record/decoder"
	"chronik/internal/base/units"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/erase"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/views/search"
)

const (
	eraseTimeMax = 24 * time.Hour
	erasingMax   = 4 // maximum concurrent searches for erasures
)

// beyondReach ends the notes of each receipt. The bucket's check adds its own.
const beyondReach = "chronik cannot reach the copies of consumers and other clusters, or snapshots of disks"

// erasureRoutes take their selectors in the body, since proxies log URLs.
func (a *API) erasureRoutes() []web.Route {
	return []web.Route{
		{
			Pattern: "POST /v1/erasures", Access: web.Modify, Handle: a.erase,
			Pool:  web.Pool{Name: "erasures", Size: a.Memory.Count(erasingMax, 1)},
			Needs: []web.Need{web.OnAny(acl.Read, acl.Topic), web.OnAny(acl.Delete, acl.Topic)},
		},
		web.Filtered("GET /v1/erasures", a.erasures),
		web.Filtered("GET /v1/erasures/{erasure}", a.erasure),
	}
}

func (a *API) erase(r *web.Request) (any, error) {
	var body api.NewErasure
	if err := r.Accept(&body); err != nil {
		return nil, err
	}
	request, err := parseErasure(&body)
	if err != nil {
		return nil, err
	}
	r.ClearDeadlines()
	request.User, request.Principal = r.Client, r.Client.Principal
	plan, err := a.Erase.Plan(r.Context(), request)
	if err != nil {
		return nil, planFailure(r, err)
	}
	if body.Digest != "" && body.Digest != plan.Digest {
		return nil, web.Refuse(http.StatusConflict, kafka.ErrInvalidUpdateVersion.With(
			"nothing was erased, because the search no longer finds what was previewed"))
	}
	view := a.planView(r, plan)
	if r.DryRun || !plan.Starts {
		return view, nil
	}
	// A client that disconnects must not leave tombstones without their erasure.
	receipt, err := a.Erase.Start(context.WithoutCancel(r.Context()), plan)
	change := plan.Change()
	if err != nil {
		r.Client.Audit(change, err)
		return nil, err
	}
	r.Client.Audit(fmt.Sprintf("%s (erasure %d)", change, receipt.ID), nil)
	view.Receipt = receiptView(receipt, r.Client.May(acl.Describe, acl.Cluster, acl.ClusterName))
	r.Status = http.StatusCreated
	return view, nil
}

func planFailure(r *web.Request, err error) error {
	if incomplete, ok := errors.AsType[*search.IncompleteError](err); ok {
		hideFailure(r.Client, &incomplete.Missing)
		return web.Errorf(http.StatusGatewayTimeout, "nothing was erased: %s/%d was not searched completely: %s",
			incomplete.Topic, incomplete.Partition, incomplete.Reason)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return web.Errorf(http.StatusGatewayTimeout, "nothing was erased: the controller has not responded in time")
	}
	return searchFailure(r, err)
}

// parseErasure refuses empty selectors, which usually come from a variable that is not set.
func parseErasure(body *api.NewErasure) (r *erase.Request, err error) {
	r = &erase.Request{Topics: body.Topics}
	switch selectors := len(body.Keys) + len(body.Fields); {
	case selectors+len(body.Records) == 0:
		return nil, web.Invalid("want at least one key, field or record")
	case selectors > search.SelectorsMax:
		return nil, web.Invalid("want at most %d keys and fields; use several erasures", search.SelectorsMax)
	case selectors == 0 && len(body.Topics) > 0:
		return nil, web.RefuseField("topics", "they apply only to keys and fields")
	case body.KeyDecoder != "" && len(body.Keys) == 0:
		return nil, web.RefuseField("key_decoder", "it needs a key")
	}
	if body.KeyDecoder != "" {
		if r.Decoders.Key, err = decoder.Parse(body.KeyDecoder); err != nil {
			return nil, web.RefuseField("key_decoder", "%v", err)
		}
	}
	for _, text := range body.Keys {
		key, err := search.ParseKey(text, r.Decoders.Key)
		if text == "" {
			return nil, web.RefuseField("keys", "a key is empty")
		} else if err != nil {
			return nil, web.RefuseField("keys", "a key is not a valid %s", body.KeyDecoder)
		}
		r.Keys = append(r.Keys, key)
	}
	if r.Fields, err = search.FieldQueries(body.Fields); err != nil {
		return nil, web.RefuseField("fields", "%v", err)
	}
	for _, text := range body.Records {
		place, err := api.ParseRecordPlace(text)
		if err != nil {
			return nil, web.RefuseField("records", "%v", err)
		}
		r.Records = append(r.Records, place)
	}
	r.Time, err = units.ParseDuration(cmp.Or(body.Timeout, "1h"))
	if err != nil || r.Time <= 0 || r.Time > eraseTimeMax {
		return nil, web.RefuseField("timeout", "want a duration of at most a day, such as 10m")
	}
	return r, nil
}

func (a *API) planView(r *web.Request, plan *erase.Plan) *api.ErasurePlan {
	v := &api.ErasurePlan{
		DryRun: r.DryRun, Digest: plan.Digest, Records: plan.Records, Searched: plan.Searched,
		Topics: []api.PlannedTopic{}, NotSearched: []string{}, Notes: api.OrEmpty(plan.Notes),
		UnmatchedKeys: api.OrEmpty(plan.UnmatchedKeys), UnmatchedFields: api.OrEmpty(plan.UnmatchedFields),
		GetsReceipt: plan.Starts,
	}
	for _, t := range plan.Topics {
		samples := &search.Result{Records: t.Samples}
		if a.Kafka.Authorizer != nil {
			a.hideSchemas(r.Context(), r.Client, samples)
		}
		v.Topics = append(v.Topics, api.PlannedTopic{
			Topic: t.Name, Records: t.Records, Aborted: t.Aborted, Earlier: t.Earlier, OnlyInTable: t.Rows,
			Tombstones: t.Tombstones, KeptTombstones: t.Kept, Samples: searchView(samples, nil).Records,
		})
	}
	for _, g := range plan.Gaps {
		why := search.Missing{Reason: g.Reason, Failure: g.Failure}
		hideFailure(r.Client, &why)
		v.NotSearched = append(v.NotSearched, g.What+": "+why.Reason)
	}
	return v
}

// seesReceipt reports whether the client has started an erasure, or may describe the cluster.
func seesReceipt(r *web.Request, e *metadata.Erasure) bool {
	return r.DescribesCluster || e.By == r.Client.Principal
}

func (a *API) erasures(r *web.Request) (any, error) {
	params, err := r.KnownParameters("before", "limit")
	if err != nil {
		return nil, err
	}
	q := web.Query{Values: params}
	limit, before := q.PageLimit(), q.Number("before", math.MaxInt, 1, math.MaxInt)
	if q.Err != nil {
		return nil, q.Err
	}
	v := api.ErasuresView{Erasures: []api.ErasureView{}}
	for _, e := range slices.Backward(slices.Collect(a.Metadata.Image().Erasures())) {
		if int(e.ID) >= before || !seesReceipt(r, e) {
			continue
		}
		if len(v.Erasures) == limit {
			v.Next = v.Erasures[limit-1].ID
			break
		}
		v.Erasures = append(v.Erasures, *receiptView(e, r.DescribesCluster))
	}
	return v, nil
}

func (a *API) erasure(r *web.Request) (any, error) {
	id, err := strconv.ParseInt(r.PathValue("erasure"), 10, 64)
	if err != nil {
		return nil, web.RefuseField("erasure", "want the number of an erasure")
	}
	e := a.Erase.Receipt(r.Context(), metadata.ErasureID(id))
	if e != nil && seesReceipt(r, e) {
		return receiptView(e, r.DescribesCluster), nil
	}
	if !r.DescribesCluster {
		return nil, web.Errorf(http.StatusNotFound, "%s has started no erasure %d; "+
			"those of other users need the permission DESCRIBE on the cluster", r.Client.Principal, id)
	}
	return nil, web.Errorf(http.StatusNotFound, "there is no erasure %d", id)
}

// receiptView returns a receipt. The reason for a wait may name files, objects and any topic, so it
// needs describesCluster.
func receiptView(e *metadata.Erasure, describesCluster bool) *api.ErasureView {
	v := &api.ErasureView{
		ID: int64(e.ID), State: api.ErasurePending, By: e.By, Started: e.Time.UTC(), Records: e.Records(),
		Topics: []api.ErasedTopic{}, Notes: append(slices.Clone(e.Notes), beyondReach),
	}
	if e.Complete() {
		v.State = api.ErasureComplete
		v.Completed = new(e.Completed.UTC())
	}
	for _, t := range e.Topics {
		v.Topics = append(v.Topics, api.ErasedTopic{Topic: t.Name, Records: t.Records})
	}
	for _, p := range e.Places {
		place := api.ErasurePlace{Name: p.Name, Waiting: p.Waiting}
		if !p.Done.IsZero() {
			place.Done = new(p.Done.UTC())
		} else if !describesCluster {
			place.Waiting = web.HiddenFailure
		}
		v.Places = append(v.Places, place)
	}
	return v
}
