package linkapi

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/remote/link/check"
	"chronik/internal/remote/link/cutover"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

// link returns the link that the path names.
func (a *API) link(ctx context.Context, r *web.Request) (*metadata.Link, error) {
	a.CatchUp(ctx)
	return a.Links.Find(ctx, r.PathValue("link"))
}

// auditLink adds a change to the audit log, and returns its error.
func (a *API) auditLink(r *web.Request, err error, format string, args ...any) error {
	if !r.DryRun {
		r.Client.Audit(fmt.Sprintf(format, args...), err)
	}
	return err
}

// loginOf sets how link l logs in to the source cluster. If the request has client properties for
// that login, loginOf returns them instead; otherwise it returns nil.
func loginOf(l *metadata.Link, given *api.LinkLogin) (map[string]string, error) {
	switch {
	case given == nil:
	case given.OnNodes && len(given.Properties) > 0:
		return nil, web.RefuseField("login", "want either properties or on_nodes")
	case given.OnNodes:
		l.Login = source.OwnLogin(l.Name)
	case len(given.Properties) == 0:
		l.Login = ""
	default:
		return given.Properties, nil
	}
	return nil, nil
}

func (a *API) putLink(ctx context.Context, r *web.Request, l metadata.Link, given *api.LinkLogin, try bool) (v api.ResultView, err error) {
	l.Bootstrap = lists.Map(l.Bootstrap, config.BootstrapAddress)
	sent, err := loginOf(&l, given)
	if err != nil {
		return v, err
	}
	plan, err := a.Links.Put(ctx, l, sent, try, r.DryRun)
	v.Link = &api.LinkResult{Name: l.Name}
	if plan != nil {
		v.Link.Problems, v.Link.Findings = plan.Problems, linkFindings(plan.Findings)
		for _, t := range plan.Follow {
			v.Link.Topics = append(v.Link.Topics, t.Name)
		}
	}
	if plan == nil && err != nil { // do not echo the addresses: a malformed one may contain a password
		return v, a.auditLink(r, err, "set up link %q", l.Name)
	}
	return v, a.auditLink(r, err, "set up link %q: source %s, topics %s", l.Name, strings.Join(l.Bootstrap, ","), strings.Join(l.Topics, ","))
}

func (a *API) createLink(ctx context.Context, r *web.Request, body *api.NewLink) (v api.ResultView, err error) {
	l, err := newLink(body)
	if err != nil {
		return v, err
	}
	return a.putLink(ctx, r, l, body.Login, true)
}

func newLink(body *api.NewLink) (metadata.Link, error) {
	l := metadata.Link{
		Name: body.Name, Bootstrap: body.Source, Topics: body.Topics, Exclude: body.Exclude,
		BytesPerSecond: body.BytesPerSecond, TopicConfig: body.TopicConfig,
	}
	if l.Topics == nil {
		l.Topics = []string{"*"}
	}
	err := source.SetScope(&l, source.Scope(body.Scope))
	return l, err
}

func (a *API) changeLink(ctx context.Context, r *web.Request, body *api.LinkChange) (v api.ResultView, err error) {
	old, err := a.link(ctx, r)
	if err != nil {
		return v, err
	}
	l := *old
	if body.Source != nil {
		l.Bootstrap = body.Source
	}
	if body.Topics != nil {
		l.Topics = body.Topics
	}
	l.Exclude, l.BytesPerSecond = *cmp.Or(body.Exclude, &l.Exclude), *cmp.Or(body.BytesPerSecond, &l.BytesPerSecond)
	l.Paused = *cmp.Or(body.Paused, &l.Paused)
	if body.Scope != nil {
		if err := source.SetScope(&l, source.Scope(*body.Scope)); err != nil {
			return v, err
		}
	}
	// It must be possible to pause or slow a link while its source does not respond.
	return a.putLink(ctx, r, l, body.Login, body.Source != nil || body.Login != nil || body.Topics != nil)
}

func (a *API) deleteLink(ctx context.Context, r *web.Request, body *api.LinkDeletion) (v api.ResultView, err error) {
	l, err := a.link(ctx, r)
	if err != nil {
		return v, err
	}
	for topic, t := range a.Metadata.Image().LinkedTopics(l.Name) {
		if body.Topics && t.State != metadata.LinkOpen {
			if err := a.mayDelete(r, topic.Name); err != nil {
				return v, err
			}
		}
	}
	removed, err := a.Links.Delete(ctx, l.Name, body.Topics, r.DryRun)
	v.Link = &api.LinkResult{Name: l.Name, Topics: removed.Topics, Warnings: removed.Warnings, Account: linkAccount(removed.Account)}
	return v, a.auditLink(r, err, "delete link %s, with its topics: %t", l.Name, body.Topics)
}

// mayDelete returns the error with which DeleteTopics would refuse the client, or nil.
func (a *API) mayDelete(r *web.Request, topic string) error {
	if err := r.Client.Require(acl.Delete, acl.Topic, topic); err != nil {
		return err
	}
	if !a.Kafka.Config.Load().DeleteTopics {
		return kafka.ErrTopicDeletionDisabled.With("cannot delete topic %s: delete.topic.enable is false on this broker", topic)
	}
	return nil
}

func (a *API) resumeLink(ctx context.Context, r *web.Request, body *api.LinkResumption) (v api.ResultView, err error) {
	l, err := a.link(ctx, r)
	if err != nil {
		return v, err
	}
	img := a.Metadata.Image()
	topic, _, err := target.Linked(img, l.Name, body.Topic)
	if err != nil {
		return v, err
	}
	order := metadata.LinkOrder(cmp.Or(body.Action, string(metadata.OrderRetry)))
	cmd := metadata.ChangeLink{Link: l.Name, Reason: "chronik link resume: " + string(order)}
	v.Link = &api.LinkResult{Name: l.Name}
	switch order {
	case "recopy":
		if body.Partition != nil {
			return v, web.RefuseField("partition", "recopy deletes all partitions of the topic; name only the topic")
		}
		if err := a.mayDelete(r, topic.Name); err != nil {
			return v, err
		}
		v.Link.Topics = []string{topic.Name}
		v.Link.Warnings, err = a.Links.Recopy(ctx, l.Name, topic.Name, r.DryRun)
		return v, a.auditLink(r, err, "delete topic %s of link %s, to copy it anew", topic.Name, l.Name)
	case metadata.OrderRetry, metadata.OrderSkip, metadata.OrderDiscard:
		for p := range topic.Partitions.All() {
			if id := topic.TopicPartition(p.Index); img.LinkedPartition(id).Stopped() && *cmp.Or(body.Partition, &p.Index) == p.Index {
				cmd.Orders, v.Link.Resumed = append(cmd.Orders, metadata.OrderPartition{Partition: id, Order: order}), append(v.Link.Resumed, p.Index)
			}
		}
		if cmd.Orders == nil {
			return v, kafka.ErrInvalidRequest.With("no such partition of topic %s has stopped; see `chronik link status`", topic.Name)
		}
	default:
		return v, web.RefuseField("action", "want retry, skip, discard or recopy")
	}
	return v, a.auditLink(r, a.Links.Change(ctx, cmd, r.DryRun), "resume topic %s of link %s: %s %v", topic.Name, l.Name, order, v.Link.Resumed)
}

// checkLink changes nothing. It needs the permissions of a change because the node connects to an
// address that the client names.
func (a *API) checkLink(ctx context.Context, r *web.Request, body *api.NewLink) (v api.ResultView, err error) {
	r.DryRun = true
	l, err := newLink(body)
	if err != nil {
		return v, err
	}
	sent, err := loginOf(&l, body.Login)
	if err != nil {
		return v, err
	}
	found, err := a.Links.Check(ctx, l, sent)
	if err != nil {
		return v, err
	}
	v.Check = &api.LinkCheck{
		Possible: !slices.ContainsFunc(found.Findings, func(f finding.Finding) bool { return f.Severity == finding.Blocker }),
		Cluster:  found.ClusterID, Brokers: found.Brokers, Version: found.Version, Topics: []api.CheckedTopic{},
		Bytes: found.Bytes, Replicas: found.Replicas, DiskBytes: found.DiskBytes, BucketBytes: found.BucketBytes, FreeBytes: found.FreeBytes,
		BytesPerSecond: found.BytesPerSecond, Growth: found.Growth, Seconds: found.Seconds,
		Groups: found.Groups, Rules: found.Rules, Quotas: found.Quotas, Subjects: found.Subjects,
		Users: append([]string{}, found.Users...), Findings: linkFindings(found.Findings),
	}
	for _, t := range found.Topics {
		v.Check.Topics = append(v.Check.Topics, api.CheckedTopic(t))
	}
	return v, nil
}

func linkFindings(found []finding.Finding) []api.LinkFinding {
	return api.OrEmpty(lists.Map(found, func(f finding.Finding) api.LinkFinding {
		return api.LinkFinding{Severity: string(f.Severity), About: f.About, Text: f.Text}
	}))
}

// accountForLink reports which topics, groups and schemas a link has copied. Like checkLink, it
// changes nothing.
func (a *API) accountForLink(ctx context.Context, r *web.Request, body *api.LinkAccounting) (v api.ResultView, err error) {
	r.DryRun = true
	l, err := a.link(ctx, r)
	if err != nil {
		return v, err
	}
	account := a.Links.Account
	if body.Back {
		account = a.Links.ReturnAccount
	}
	items, err := account(ctx, l.Name, body.Topics)
	v.Link = &api.LinkResult{Name: l.Name, Account: linkAccount(items)}
	return v, err
}

func linkAccount(items []check.Item) (all []api.LinkItem) {
	for _, it := range items {
		all = append(all, api.LinkItem{Part: it.Part, Outcome: string(it.Outcome), Why: it.Why, Names: it.Names})
	}
	return all
}

func (a *API) verifyLink(ctx context.Context, r *web.Request, body *api.LinkVerification) (api.ResultView, error) {
	return a.advanceLink(ctx, r, cutover.Request{Topics: body.Topics, Run: body.Run}, a.Links.Verify)
}

func (a *API) cutOverLink(ctx context.Context, r *web.Request, body *api.LinkCutover) (v api.ResultView, err error) {
	step := cutover.Request{Topics: body.Topics, Fence: cutover.Fence(body.Fence), NoVerify: body.NoVerify, Force: body.Force, Cancel: body.Cancel, Run: body.Run}
	switch {
	case len(step.Topics) == 0:
		return v, web.RefuseField("topics", "want at least one topic")
	case !slices.Contains([]cutover.Fence{"", cutover.FenceAuto, cutover.FenceDeny, cutover.FenceAllow, cutover.FenceNone}, step.Fence):
		return v, web.RefuseField("fence", "want auto, deny, deny-and-allow or none")
	case step.Cancel && (step.Force || step.NoVerify || step.Fence != ""):
		return v, web.RefuseField("cancel", "excludes force, no_verify and fence")
	case step.Force && step.Fence != "":
		return v, web.RefuseField("force", "does not ask the source, and so excludes fence")
	}
	return a.advanceLink(ctx, r, step, a.Links.Cutover)
}

func (a *API) returnLink(ctx context.Context, r *web.Request, body *api.LinkReturn) (api.ResultView, error) {
	if len(body.Topics) == 0 {
		return api.ResultView{}, web.RefuseField("topics", "want at least one topic")
	}
	if body.Cancel && body.Force {
		return api.ResultView{}, web.RefuseField("cancel", "excludes force")
	}
	for _, topic := range body.Topics { // check the permissions before any client is locked out
		if err := r.Client.Require(acl.Read, acl.Topic, topic); err != nil && !body.Cancel {
			return api.ResultView{}, err
		}
	}
	return a.advanceLink(ctx, r, cutover.Request{Topics: body.Topics, Cancel: body.Cancel, Force: body.Force, Run: body.Run}, a.Links.Back)
}

// advanceLink runs the next steps of a verification, a cutover or a move back to the source. They
// read this cluster's records with the client's permissions.
func (a *API) advanceLink(
	ctx context.Context, r *web.Request, step cutover.Request, advance func(context.Context, cutover.Request) (*cutover.Progress, error),
) (v api.ResultView, err error) {
	if len(step.Run) > 64 {
		return v, web.RefuseField("run", "want the value of the previous response")
	}
	l, err := a.link(ctx, r)
	if err != nil {
		return v, err
	}
	client := r.Client // a job outlives the request
	step.Link, step.User, step.DryRun = l.Name, client.Principal, r.DryRun
	step.Call = client.Call
	step.MayRead = func(topic string) error { return client.Require(acl.Read, acl.Topic, topic) }
	p, err := advance(ctx, step)
	for _, what := range p.Did {
		_ = a.auditLink(r, nil, "link %s: %s", l.Name, what) // auditLink returns the error that it is given, here nil
	}
	if err != nil {
		return v, a.auditLink(r, err, "link %s: step %s", l.Name, p.Step)
	}
	v.Progress = &api.LinkProgress{Step: string(p.Step), Waits: p.Waits, Did: p.Did, Warnings: p.Warnings, Bytes: p.Bytes, Run: p.Run}
	for _, one := range p.Compared {
		v.Progress.Compared = append(v.Progress.Compared, api.ComparedPartition(one))
	}
	for _, one := range p.Cutovers {
		v.Progress.Cutovers = append(v.Progress.Cutovers, api.CutoverPartition(one))
	}
	return v, nil
}
