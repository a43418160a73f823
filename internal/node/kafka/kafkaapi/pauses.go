package kafkaapi

import (
	"context"
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/cluster/metadata"
	v1 "chronik/internal/node/http/api"
)

// PauseResource is chronik's own type of configuration resource, with which the commands that list
// groups need no HTTP API. DescribeConfigs returns a key for each paused group that ListGroups
// would show, with an [v1.Pause] in JSON as its value. It must be the request's only resource.
const PauseResource = kmsg.ConfigResourceType(metadata.PauseResource)

func asksForPauses(req *kmsg.DescribeConfigsRequest) bool {
	return len(req.Resources) == 1 && req.Resources[0].ResourceType == PauseResource
}

// describePauses waits for current metadata, because another node may just have paused a group.
// Without a controller, it returns the pauses that this node acts on.
func (h *Handlers) describePauses(ctx context.Context, r *Request, name string) kmsg.DescribeConfigsResponseResource {
	if err := h.barrier(ctx); err != nil {
		h.Logger.Debug("the list of paused groups may be out of date", "error", err)
	}
	described := kmsg.DescribeConfigsResponseResource{ResourceType: PauseResource, ResourceName: name}
	all := r.access.mayCluster(acl.Describe)
	var groups []string
	var views []*v1.Pause
	for group, p := range h.Store.Image().Pauses() {
		if all || r.access.may(acl.Describe, acl.Group, group) {
			groups = append(groups, group)
			views = append(views, PauseView(p))
		}
	}
	for i, why := range h.Groups.Running(ctx, groups) {
		views[i].Runs = why
		value, err := json.Marshal(views[i])
		if err != nil {
			described.ErrorCode, described.ErrorMessage = codeAndText(h.clientError("describe pauses", err))
			return described
		}
		entry := kmsg.NewDescribeConfigsResponseResourceConfig()
		entry.Name = groups[i]
		entry.Value = new(string(value))
		entry.ReadOnly = true
		described.Configs = append(described.Configs, entry)
	}
	return described
}

// PauseView returns a pause as clients see it.
func PauseView(p metadata.Pause) *v1.Pause {
	return &v1.Pause{By: p.By, Since: p.Since, Until: v1.TimeOrNull(p.Until)}
}
