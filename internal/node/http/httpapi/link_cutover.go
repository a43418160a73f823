package httpapi

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/link"
)

func verifyLink(ctx context.Context, c *changeRequest, body *api.LinkVerification) (api.ResultView, error) {
	return c.advanceLink(ctx, link.Request{Topics: body.Topics, Run: body.Run}, c.Links.Verify)
}

func cutOverLink(ctx context.Context, c *changeRequest, body *api.LinkCutover) (v api.ResultView, err error) {
	if err := c.needs(acl.Alter); err != nil {
		return v, err
	}
	r := link.Request{Topics: body.Topics, Fence: link.Fence(body.Fence), NoVerify: body.NoVerify, Force: body.Force, Cancel: body.Cancel, Run: body.Run}
	switch {
	case len(r.Topics) == 0:
		return v, refuseField("topics", "want at least one topic")
	case !slices.Contains([]link.Fence{"", link.FenceAuto, link.FenceDeny, link.FenceAllow, link.FenceNone}, r.Fence):
		return v, refuseField("fence", "want auto, deny, deny-and-allow or none")
	case r.Cancel && (r.Force || r.NoVerify || r.Fence != ""):
		return v, refuseField("cancel", "excludes force, no_verify and fence")
	case r.Force && r.Fence != "":
		return v, refuseField("force", "does not ask the source, and so excludes fence")
	}
	return c.advanceLink(ctx, r, c.Links.Cutover)
}

func returnLink(ctx context.Context, c *changeRequest, body *api.LinkReturn) (api.ResultView, error) {
	if err := c.needs(acl.Alter); err != nil {
		return api.ResultView{}, err
	}
	if len(body.Topics) == 0 {
		return api.ResultView{}, refuseField("topics", "want at least one topic")
	}
	if body.Cancel && body.Force {
		return api.ResultView{}, refuseField("cancel", "excludes force")
	}
	for _, topic := range body.Topics { // before clients are barred
		if err := c.checkAccess(c.client, acl.Read, acl.Topic, topic); err != nil && !body.Cancel {
			return api.ResultView{}, err
		}
	}
	return c.advanceLink(ctx, link.Request{Topics: body.Topics, Cancel: body.Cancel, Force: body.Force, Run: body.Run}, c.Links.Back)
}

// advanceLink takes the next steps. They read this cluster's records with the client's rights.
func (c *changeRequest) advanceLink(
	ctx context.Context, r link.Request, advance func(context.Context, link.Request) (*link.Progress, error),
) (v api.ResultView, err error) {
	if len(r.Run) > 64 {
		return v, refuseField("run", "want the value of the previous response")
	}
	l, err := c.link(ctx)
	if err != nil {
		return v, err
	}
	components, client := c.Components, c.client // a job outlives the request
	r.Link, r.User, r.DryRun = l.Name, client.Principal, c.dryRun
	r.Call = func(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
		return components.callOn(ctx, node, client, req)
	}
	r.MayRead = func(topic string) error { return c.checkAccess(client, acl.Read, acl.Topic, topic) }
	p, err := advance(ctx, r)
	for _, what := range p.Did {
		_ = c.auditLink(nil, "link %s: %s", l.Name, what) // the result is nil
	}
	if err != nil {
		return v, c.auditLink(err, "link %s: step %s", l.Name, p.Step)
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
